/**
 * The method `Replay` of the store service: JSON in a StringValue, both ways.
 *
 *   {"cursor": 5, "consumer_group_ids": [1], "pub_ids": []}       replays what lies behind a cursor
 *   {"timestamp_s": 1700000000, "consumer_group_ids": [1], …}     replays what was added then or later
 *   {}                                                            replays nothing, and tells how far earlier ones have come
 */
import type { Replayer, ReplayProgress } from './replayer.js';
import type { ReplayRecord } from './state.js';

export interface ReplayAnswer {
  /** Paxos groups that this replica leads: those that it replayed. */
  readonly led_group_ids: readonly number[];
  /** All that there are. */
  readonly groups: number;
  /** The cursors that went back. */
  readonly replayed: readonly ReplayRecord[];
  readonly progress: readonly ReplayProgress[];
}

/** Does what is asked; null if that cannot be understood. Rejects as a proposal does. */
export async function answerReplay(value: string, replayer: Replayer): Promise<ReplayAnswer | null> {
  const asked = parse(value === '' ? '{}' : value);
  if (asked === null) return null;
  const { cursor, timestamp_s, consumer_group_ids = [], pub_ids = [] } = asked;
  const ids = [consumer_group_ids, pub_ids];
  if (!ids.every((list) => Array.isArray(list) && list.every((id) => Number.isSafeInteger(id)))) return null;
  if (cursor === undefined && timestamp_s === undefined) {
    return { led_group_ids: [], groups: replayer.groups, replayed: [], progress: replayer.progress() };
  }
  if (!isWhole(cursor ?? 0) || !isWhole(timestamp_s ?? 0)) return null;
  const request = { consumer_group_ids, pub_ids, cursor: cursor ?? null, timestamp_s: timestamp_s ?? 0 };
  const { led_group_ids, entries } = await replayer.replay(request);
  const replayed = entries.map(({ queue_id, consumer_group, target, through }) => {
    return { queue_id, consumer_group, target, through };
  });
  return { led_group_ids, groups: replayer.groups, replayed, progress: replayer.progress() };
}

interface AskedReplay {
  readonly cursor?: number;
  readonly timestamp_s?: number;
  readonly consumer_group_ids?: readonly number[];
  readonly pub_ids?: readonly number[];
}

function parse(value: string): AskedReplay | null {
  try {
    const parsed: unknown = JSON.parse(value);
    return typeof parsed === 'object' && parsed !== null ? parsed : null;
  } catch {
    return null;
  }
}

function isWhole(value: number): boolean {
  return Number.isSafeInteger(value) && value >= 0;
}
