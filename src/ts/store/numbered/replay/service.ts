/**
 * The `Replay` RPC. Its request and reply are JSON in a StringValue.
 *
 *   {"cursor": 5, "consumer_group_ids": [1], "pub_ids": []}     replays the items after a cursor
 *   {"timestamp_s": 1700000000, "consumer_group_ids": [1]}      replays the items added at or after a time
 *   {"cursor": 5, "queue_ids": [100]}                           replays only these queues, which may be retry queues
 *   {}                                                          only reports the progress of earlier replays
 */
import type { Replayer, ReplayProgress } from './replayer.js';
import type { ReplayRecord } from './state.js';

/** The JSON reply of `Replay`. */
export interface ReplayAnswer {
  /** The Paxos groups in which the replay ran: those that this replica leads. Empty for a progress request. */
  readonly led_group_ids: readonly number[];
  /** Number of Paxos groups in the store. */
  readonly groups: number;
  /** The cursors that were moved back. */
  readonly replayed: readonly ReplayRecord[];
  readonly progress: readonly ReplayProgress[];
  /** Repeats the `queue_ids` of a progress request, so that a client can detect an older store, which ignores them. */
  readonly queue_ids?: readonly number[] | undefined;
}

/** Handles a `Replay` request. Resolves to null if it is malformed, and rejects if a proposal fails. */
export async function answerReplay(value: string, replayer: Replayer): Promise<ReplayAnswer | null> {
  const json = parse(value === '' ? '{}' : value);
  if (json === null) return null;
  const { cursor, timestamp_s, consumer_group_ids = [], pub_ids = [], queue_ids = [] } = json;
  const ids = [consumer_group_ids, pub_ids, queue_ids];
  if (!ids.every((list) => Array.isArray(list) && list.every((id) => Number.isSafeInteger(id)))) return null;
  if (cursor === undefined && timestamp_s === undefined) {
    const progress = replayer.progress();
    return { led_group_ids: [], groups: replayer.groups, replayed: [], progress, queue_ids: json.queue_ids };
  }
  if (!isNonNegativeInteger(cursor ?? 0) || !isNonNegativeInteger(timestamp_s ?? 0)) return null;
  const request = { consumer_group_ids, pub_ids, queue_ids, cursor: cursor ?? null, timestamp_s: timestamp_s ?? 0 };
  const { led_group_ids, entries } = await replayer.replay(request);
  const replayed = entries.map(({ queue_id, consumer_group, target, through }) => {
    return { queue_id, consumer_group, target, through };
  });
  return { led_group_ids, groups: replayer.groups, replayed, progress: replayer.progress() };
}

interface ReplayJson {
  readonly cursor?: number;
  readonly timestamp_s?: number;
  readonly consumer_group_ids?: readonly number[];
  readonly pub_ids?: readonly number[];
  readonly queue_ids?: readonly number[];
}

function parse(value: string): ReplayJson | null {
  try {
    const parsed: unknown = JSON.parse(value);
    return typeof parsed === 'object' && parsed !== null ? parsed : null;
  } catch {
    return null;
  }
}

function isNonNegativeInteger(value: number): boolean {
  return Number.isSafeInteger(value) && value >= 0;
}
