/**
 * The method `ResetFences` of the store service: JSON in a StringValue, both ways.
 *
 *   {"queue_ids": [3], "consumer_group_ids": [1]}     forgets the tokens; an empty list: of all
 *
 * Needed where tokens begin anew, because the lock servers lost what they had, and where a group is to be consumed without locks again.
 * Asked of each replica: it forgets those of the Paxos groups that it leads.
 */
import type { ReplicatedLog } from '../../paxos/replicated_log.js';
import type { StoreStateMachine } from '../state/state_machine.js';
import { encodeFence, FENCES_MAX, type Fence } from './command.js';
import { FENCES_FEATURE } from './feature.js';

export interface ResetAnswer {
  /** Paxos groups that this replica leads. */
  readonly led_group_ids: readonly number[];
  /** All of the store. */
  readonly groups: number;
  /** What was forgotten. */
  readonly reset: readonly Fence[];
}

/** Does what is asked; null if that cannot be understood. Rejects as a proposal does. */
export async function answerReset(
  value: string,
  log: ReplicatedLog,
  machine: StoreStateMachine,
): Promise<ResetAnswer | null> {
  const asked = parse(value);
  if (asked === null) return null;
  const isAsked = ({ queue_id, consumer_group }: Fence): boolean =>
    covers(asked.queue_ids, queue_id) && covers(asked.consumer_group_ids, consumer_group);
  const reset: Fence[] = [];
  const led_group_ids: number[] = [];
  for (let group = 0; group < log.groups; group += 1) {
    if (log.mastership(group).role !== 'master') continue;
    led_group_ids.push(group);
    const found = machine.features(group).fences.list().filter(isAsked);
    for (let at = 0; at < found.length; at += FENCES_MAX) {
      const some = found.slice(at, at + FENCES_MAX);
      await log.propose(group, encodeFence(some.map((fence) => ({ ...fence, token: 0 }))), FENCES_FEATURE.level);
    }
    reset.push(...found);
  }
  return { led_group_ids, groups: log.groups, reset };
}

interface AskedReset {
  readonly queue_ids: readonly number[];
  readonly consumer_group_ids: readonly number[];
}

function parse(value: string): AskedReset | null {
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
