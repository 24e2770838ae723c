/**
 * This folder holds what named and numbered queues have in common, such as digests, byte formats and the disk budget. It
 * imports no other folder of the store at run time, so every other folder may use it.
 */

/** The Paxos group that replicates a queue, in a store that has `groups` Paxos groups. */
export function groupOfQueue(queue_id: number, groups: number): number {
  return queue_id % groups;
}
