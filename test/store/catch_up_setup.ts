/** What catch_up.test.ts shares with its long cases. */
import type { ExecutionContext } from 'ava';
import { stateHash } from '../sim/replica/state_check.js';
import { entriesAfter } from './index_entries.js';
import { type Filter, Replicas, trim } from './replicas.js';

/** The replica that falls behind. */
export const LAGGING = 3;

/** A cluster whose replica 3 stopped after five items. The others added 100 more and truncated their logs. */
export async function withLaggingReplica(t: ExecutionContext): Promise<Replicas> {
  const cluster = await Replicas.start(t);
  await cluster.addAll(5);
  // `settled` waits until all running replicas have applied the same instances.
  await cluster.settled();
  await cluster.stop(LAGGING);
  await cluster.addAll(100);
  await cluster.acknowledge(20);
  await cluster.settled();
  await cluster.checkpoint();
  for (const { node } of cluster.running.values()) {
    const { first_retained, checkpoint } = node.status(0);
    t.true(first_retained > 10 && first_retained <= checkpoint);
  }
  return cluster;
}

/** Asserts that all replicas reach the same state, and that the lagging one can read every retained item. */
export async function assertConverged(t: ExecutionContext, cluster: Replicas): Promise<void> {
  await cluster.add();
  await cluster.settled();
  for (const { machine } of cluster.running.values()) trim(machine);
  t.is(new Set([...cluster.running.values()].map(({ machine }) => stateHash(machine, 1))).size, 1);
  const { node, machine } = cluster.at(LAGGING);
  let items = 0;
  for (const { index } of machine.queues()) {
    for (const { instance, offset, item_bytes } of entriesAfter(index)) {
      const value = await node.value(0, instance);
      t.regex(Buffer.from(value.subarray(offset, offset + item_bytes)).toString('latin1'), /item \d+ x{100}/);
      items += 1;
    }
  }
  t.true(items > 0);
}

/** Delivers only the first `count` parts of a checkpoint to the lagging replica. */
export function limitParts(count: number): {
  readonly filter: Filter;
  readonly received_parts: () => number;
  readonly from: () => number;
} {
  // On a busy machine a part may be requested and received twice.
  const offsets = new Set<number>();
  let sender = 0;
  const filter: Filter = (from, to, received) => {
    const { message } = received;
    if (message.type !== 'snapshot_part' || to !== LAGGING) return received;
    sender = from;
    offsets.add(message.offset);
    return offsets.size > count ? null : received;
  };
  return { filter, received_parts: () => offsets.size, from: () => sender };
}

/** Lets every message pass unchanged. */
export const passAll: Filter = (_from, _to, received) => received;
