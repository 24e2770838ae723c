/**
 * The `ResetFences` RPC, which removes fences. A fence is the highest lock version that the store has seen for a queue
 * and consumer group; Gets with a lower one are refused. Its request and reply are JSON in a StringValue.
 *
 *   {"queue_ids": [3], "consumer_group_ids": [1]}     an empty or missing list matches everything
 *
 * A reset is needed when lock versions restart because the lock servers lost their data, or when a consumer group stops
 * using locks. Each replica resets only the Paxos groups that it leads, so a client must call every replica.
 */
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import type { StoreStateMachine } from '../../host/state/state_machine.js';
import { encodeFence, FENCES_MAX, type Fence } from './command.js';
import { FENCES_FEATURE } from './feature.js';

/** The JSON reply of `ResetFences`. */
export interface ResetAnswer {
  /** Paxos groups that this replica leads. */
  readonly led_group_ids: readonly number[];
  /** Number of Paxos groups in the store. */
  readonly groups: number;
  /** The fences that were removed. */
  readonly reset: readonly Fence[];
}

/** Handles a `ResetFences` request. Resolves to null if it is malformed, and rejects if a proposal fails. */
export async function answerReset(
  value: string,
  log: ReplicatedLog,
  machine: StoreStateMachine,
): Promise<ResetAnswer | null> {
  const request = parse(value);
  if (request === null) return null;
  const matches = ({ queue_id, consumer_group }: Fence): boolean =>
    covers(request.queue_ids, queue_id) && covers(request.consumer_group_ids, consumer_group);
  const reset: Fence[] = [];
  const led_group_ids: number[] = [];
  for (let group = 0; group < log.groups; group += 1) {
    if (log.mastership(group).role !== 'master') continue;
    led_group_ids.push(group);
    const found = machine.features(group).fences.list().filter(matches);
    for (let at = 0; at < found.length; at += FENCES_MAX) {
      const batch = found.slice(at, at + FENCES_MAX);
      await log.propose(group, encodeFence(batch.map((fence) => ({ ...fence, token: 0 }))), FENCES_FEATURE.level);
    }
    reset.push(...found);
  }
  return { led_group_ids, groups: log.groups, reset };
}

interface ResetRequest {
  readonly queue_ids: readonly number[];
  readonly consumer_group_ids: readonly number[];
}

function parse(value: string): ResetRequest | null {
  try {
    const parsed: unknown = JSON.parse(value === '' ? '{}' : value);
    if (typeof parsed !== 'object' || parsed === null) return null;
    const queue_ids = 'queue_ids' in parsed ? parsed.queue_ids : [];
    const consumer_group_ids = 'consumer_group_ids' in parsed ? parsed.consumer_group_ids : [];
    return isIds(queue_ids) && isIds(consumer_group_ids) ? { queue_ids, consumer_group_ids } : null;
  } catch {
    return null;
  }
}

function isIds(ids: unknown): ids is readonly number[] {
  return Array.isArray(ids) && ids.every((id) => Number.isSafeInteger(id));
}

function covers(ids: readonly number[], id: number): boolean {
  return ids.length === 0 || ids.includes(id);
}
