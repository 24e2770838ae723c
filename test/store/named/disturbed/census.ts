/** Reads where every unfinished message is, directly from the replicated state, and compares the catalog with the stores. */
import { decode } from '../../../../src/ts/protocol/messages.js';
import { EntryState } from '../../../../src/ts/protocol/queues/methods.js';
import { withStableKeys } from '../../../../src/ts/protocol/queues/settings.js';
import { waitingSendsOf } from '../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { statusesOf } from '../../../../src/ts/store/features/results/state/status.js';
import { returningOf } from '../../../../src/ts/store/features/returns/state/returning.js';
import type { Partition } from '../../../../src/ts/store/queue/partition.js';
import { DeliveryState } from '../../../../src/ts/store/queue/tables/delivery.js';
import type { MessageRef } from '../../../../src/ts/store/queue/tables/message_ref.js';
import type { VirtualStore } from '../../../support/virtual_store.js';
import { headerOf } from '../schedules/fixture.js';
import type { SteppedCluster } from './stepped_cluster.js';

/** One message in one group. A message between two partitions has no group. */
export interface Entry {
  readonly queue: string;
  readonly group: string;
  /** A census leaves out what is `finished`. Only a model has such entries. */
  readonly state: 'ready' | 'in_flight' | 'delayed' | 'dead' | 'sending' | 'returning' | 'finished';
  /** Such as "dead 0 3": a kind, the index of the message's partition in "jobs", and a number. */
  readonly body: string;
}

const STATES = {
  [DeliveryState.WAITING]: 'ready',
  [DeliveryState.IN_FLIGHT]: 'in_flight',
  [DeliveryState.BACKOFF]: 'delayed',
  [DeliveryState.PLACEHOLDER]: 'dead',
} as const;

/** The entries of the partitions that the catalog lists. Those of one group and partition are in the order of their positions. */
export function takeCensus(cluster: SteppedCluster): Entry[] {
  const { catalog } = cluster.store(1).machine.features(0);
  return catalog.entries().flatMap(({ queue_uid, partitions }) =>
    partitions.flatMap(({ store_id, queue_id }) => {
      const store = cluster.store(store_id);
      const partition = store.state.find(queue_uid, queue_id);
      return partition === undefined ? [] : entriesOf(store, partition);
    }),
  );
}

/** Describes what the catalog and the stores have left unfinished, or where they disagree. */
export function catalogProblems(cluster: SteppedCluster): string[] {
  const { catalog } = cluster.store(1).machine.features(0);
  const problems = [...catalog.moves.by_id.values()].map(({ id, phase }) => `move ${id} is ${phase}`);
  if (catalog.moves.is_restored) problems.push('the catalog is not reconciled');
  const describe = ({ name, settings, groups }: Partition['queue'], store_id: number, queue_id: number): string => {
    const details = [Object.entries(settings ?? {}).sort(), groups.map(({ name, paused }) => [name, paused])];
    return `${name} at ${store_id}/${queue_id} with ${JSON.stringify(details)}`;
  };
  const listed = new Set<string>();
  for (const entry of catalog.entries()) {
    if (entry.state !== EntryState.READY) problems.push(`the change of ${entry.name} is unfinished`);
    for (const { store_id, queue_id } of entry.partitions)
      listed.add(describe(withStableKeys(entry), store_id, queue_id));
  }
  for (const { state, store_id } of cluster.stores) {
    if (state.placements.arrivals().length > 0) problems.push(`store ${store_id} has an arriving copy`);
    for (const partition of state.values()) {
      const held = describe(partition.queue, store_id, partition.queue_id);
      if (!listed.delete(held)) problems.push(`the catalog lacks ${held}`);
      if (state.placements.isSuspended(partition)) problems.push(`${partition.queue.name} does not serve`);
    }
  }
  return [...problems, ...Array.from(listed, (each) => `no store has ${each}`)];
}

function entriesOf({ log, state: times }: VirtualStore, partition: Partition): Entry[] {
  const found: (Entry & { position: number })[] = [];
  const add = (group: string, state: Entry['state'], refs: Iterable<MessageRef>): void => {
    for (const { instance, offset, length, position } of refs) {
      if (log.corrupt.has(instance)) throw new Error(`the log has lost a message of ${partition.queue.name}`);
      const message = decode('QueueMessage', (log.value(0, instance) as Uint8Array).subarray(offset, offset + length));
      const body = `${String(Buffer.from(message.body)).trim()} ${headerOf(message, 'scheduled-for')}`.trim();
      found.push({ queue: partition.queue.name, group, state, body, position });
    }
  };
  for (const group of partition.groups.values()) {
    const { name } = group.entry;
    for (const { state, ref } of group.unsettled.values()) add(name, STATES[state], [ref]);
    for (const refs of group.backlogFrom(0)) add(name, 'ready', refs);
    add(name, 'dead', group.dead.from(0));
  }
  for (const ref of partition.delayed.table.from(0)) {
    for (const { group, status } of statusesOf(partition, ref.id, times))
      if (status.state === 'delayed') add(group?.entry.name ?? '', 'delayed', [ref]);
  }
  for (const { refs } of waitingSendsOf(partition).targets()) add('', 'sending', refs.from(0));
  add('', 'returning', returningOf(partition).refs.from(0));
  return found.sort((one, other) => one.position - other.position);
}
