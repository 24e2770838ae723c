/** The pairs of an operation and a kind of state, and what it takes for the two to meet. */

import { waitingSendsOf } from '../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import type { Facts } from './facts.js';
import { type Job, shareKey, type View } from './view.js';

// biome-ignore format: the names share lines.
const OPERATIONS = [
  'ack', 'dead letter', 'redrive', 'replay', 'purge', 'cancel',
  'abort', 'replace', 'expiry', 'restore', 'move', 'upgrade',
] as const;

/** Whether a job has each kind of state right now. */
export const STATES = {
  keys: (job, view) => [...view.values()].some((other) => other.id !== job.id && other.is_open && shareKey(job, other)),
  tenants: ({ content }) => content.tenant !== '',
  'waiting sends': ({ name, partition }, _, facts) =>
    facts.all('numbers', name).some((number) => waitingSendsOf(partition).has(Number(number))),
  journals: ({ journal }) => journal.length > 0,
  children: ({ content, group, unfinished_children }, _, facts) =>
    unfinished_children > 0 ||
    (content.parent?.child_group_id === group.entry.group_id && !facts.last('counted', content.label)),
  schedules: ({ content }) => content.is_run,
  'blocked keys': ({ name, status }, _, facts) => Boolean(facts.last('failed_at', name) || status?.blocked_by),
} satisfies Record<string, (job: Job, view: View, facts: Facts) => boolean>;

/** Something that can end, repeat or move a message. */
export type Operation = (typeof OPERATIONS)[number];

/** No key is blocked under `retention_ms`. */
const EXCLUDED = ['expiry + blocked keys'];

/** The names of all pairs. */
export const PAIRS = OPERATIONS.flatMap((operation) =>
  Object.keys(STATES).map((state) => `${operation} + ${state}`),
).filter((pair) => !EXCLUDED.includes(pair));

/** The pairs that cannot meet, with the reasons. The generator tries them all the same. */
export const IMPOSSIBLE: Partial<Record<`${Operation} + ${keyof typeof STATES}`, string>> = {
  'replace + children': 'a child cannot have a dedup_id, and a parent has been leased, so nothing replaces it',
  'replace + schedules': 'the message of a schedule cannot have a dedup_id',
};

/** Returns the pairs that can meet, but have not. */
export function neverReached(met: ReadonlyMap<string, number>): string[] {
  return PAIRS.filter((pair) => !met.has(pair) && !(pair in IMPOSSIBLE));
}
