/**
 * This folder holds the data structures of a single queue: its index, cursors and digest, and the byte formats that
 * they need. It imports no other folder of the store at run time, so every other folder may use it.
 */

/** The Paxos group that replicates a queue, in a store that has `groups` Paxos groups. */
export function groupOfQueue(queue_id: number, groups: number): number {
  return queue_id % groups;
}
