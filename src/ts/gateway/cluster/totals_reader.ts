/** Reads the counts that a replica has as a master. They come in pages, so that no reply blocks a node for long. */
import {
  type Addr,
  decode,
  encode,
  type PartitionTotals,
  type PaxosGroupTotals,
  type TotalsRevision,
} from '../../protocol/messages.js';
import { callReplica } from '../../store_client/operator/replica_call.js';
import type { StoreTarget } from '../../store_client/operator/status.js';
import { REPORT_TIMEOUT_MS } from './stores.js';

/** The counts of one replica. */
export interface ReplicaTotals {
  /** The number of Paxos groups of the store. */
  readonly paxos_groups: number;
  /** By Paxos group. It has only those that the replica led for every page. */
  readonly led: ReadonlyMap<number, readonly PartitionTotals[]>;
  readonly revision: TotalsRevision | undefined;
}

/**
 * Resolves to null if the replica fails to answer. `known` is the replica's previous result, from which the new one
 * takes and updates the objects of unchanged partitions.
 */
export async function readTotals(
  target: StoreTarget,
  address: Addr,
  known?: ReplicaTotals | null,
): Promise<ReplicaTotals | null> {
  const fields = { target: target.ids, is_paged: true, known_revision: known?.revision };
  let led: Map<number, readonly PartitionTotals[]> | undefined;
  let revision: TotalsRevision | undefined;
  for (let after_queue_uid = 0; ; ) {
    const request = encode('TargetRequest', { after_queue_uid, ...fields });
    const { body } = await callReplica(target.client, address, 'GetTotals', request, REPORT_TIMEOUT_MS);
    if (body === null) return null;
    const page = decode('TotalsResponse', body);
    const earlier = led;
    if (earlier === undefined) revision = page.revision;
    led = new Map();
    for (const reply of page.led) {
      const unchanged = unchangedIn(reply, known);
      // The replica did not lead this Paxos group during the previous reading.
      if (known && unchanged.length < reply.unchanged.length) return readTotals(target, address);
      for (const partition of unchanged) advanceAges(partition, reply.wall_ms);
      const before = earlier === undefined ? [] : earlier.get(reply.paxos_group);
      if (before !== undefined) led.set(reply.paxos_group, before.concat(unchanged, reply.partitions));
    }
    if (page.last_queue_uid <= after_queue_uid) return { paxos_groups: page.paxos_groups, led, revision };
    after_queue_uid = page.last_queue_uid;
  }
}

function unchangedIn({ paxos_group, unchanged }: PaxosGroupTotals, known?: ReplicaTotals | null): PartitionTotals[] {
  const ids = new Set(unchanged);
  return known?.led.get(paxos_group)?.filter(({ pub_id, queue_id }) => pub_id === 0 && ids.has(queue_id)) ?? [];
}

function advanceAges(partition: PartitionTotals, wall_ms: number): void {
  for (const stats of [partition.groupless, ...partition.groups.map((group) => group.stats)]) {
    if (stats?.ready) stats.oldest_ready_age_ms = Math.max(0, stats.oldest_ready_age_ms + wall_ms - partition.wall_ms);
  }
  partition.wall_ms = wall_ms;
}
