/** Reads the counts that a replica has as a master. They come in pages, so that no reply blocks a node for long. */
import { type Addr, decode, encode, type PartitionTotals } from '../../protocol/messages.js';
import { callReplica } from '../../store_client/operator/replica_call.js';
import type { StoreTarget } from '../../store_client/operator/status.js';
import { REPORT_TIMEOUT_MS } from './stores.js';

/** The counts of one replica. */
export interface ReplicaTotals {
  /** The number of Paxos groups of the store. */
  readonly paxos_groups: number;
  /** By Paxos group. It has only those that the replica led for every page. */
  readonly led: ReadonlyMap<number, readonly PartitionTotals[]>;
}

/** Resolves to null if the replica fails to answer. A release before 0.5.0 answers with a single page. */
export async function readTotals({ client, ids }: StoreTarget, address: Addr): Promise<ReplicaTotals | null> {
  let led: Map<number, readonly PartitionTotals[]> | undefined;
  for (let after_queue_uid = 0; ; ) {
    const request = encode('TargetRequest', { target: ids, is_paged: true, after_queue_uid });
    const { body } = await callReplica(client, address, 'GetTotals', request, REPORT_TIMEOUT_MS);
    if (body === null) return null;
    const page = decode('TotalsResponse', body);
    const earlier = led;
    led = new Map();
    for (const { paxos_group, partitions } of page.led) {
      const before = earlier === undefined ? [] : earlier.get(paxos_group);
      if (before !== undefined) led.set(paxos_group, before.concat(partitions));
    }
    if (page.last_queue_uid <= after_queue_uid) return { paxos_groups: page.paxos_groups, led };
    after_queue_uid = page.last_queue_uid;
  }
}
