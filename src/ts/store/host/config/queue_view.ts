import type { PartitionAddress } from '../../../protocol/messages.js';
import { isValidName, pubIdOfName } from '../../../protocol/queues/settings.js';
import type { Topology } from '../../../store_client/queues/connection/connection.js';
import type { StoreSettings } from './settings.js';
import type { StoreView } from './store_view.js';

/** A pub from the files, as the catalog shows it. */
export interface PubView {
  readonly pub_id: number;
  /** The name that the files give the pub, or '' if they give none or an invalid one. */
  readonly name: string;
  readonly consumer_group_ids: readonly number[];
  /** The queues to which producers send, in every store that serves the pub. Retry queues are not included. */
  readonly partitions: readonly PartitionAddress[];
}

/** An immutable view of the configuration that named queues use. A reload creates a new one. */
export interface QueueView
  extends Omit<Topology, 'store_id'>,
    Pick<StoreView, 'store_id' | 'addressOf' | 'propose_wait_threshold_ms'> {
  readonly pubs: readonly PubView[];
  /** The limit on the history of named queues, summed over all Paxos groups. */
  readonly history_bytes_max: number;
}

/** Builds the view of one version of the settings. */
export function queueView({ topology, tuning, numbered }: StoreSettings, view: StoreView): QueueView {
  const pubs = (numbered?.pubs ?? []).map(({ pub_id, name, consumer_group_ids, first_queue_ids, store_ids }) => {
    const partitions = store_ids.flatMap((store_id) =>
      Array.from(first_queue_ids, (queue_id) => ({ store_id, queue_id })),
    );
    const is_valid = isValidName(name) && pubIdOfName(name) === null;
    return { pub_id, name: is_valid ? name : '', consumer_group_ids, partitions };
  });
  return {
    topic_id: view.topic_id,
    store_id: view.store_id,
    addressOf: (replica) => view.addressOf(replica),
    propose_wait_threshold_ms: view.propose_wait_threshold_ms,
    history_bytes_max: tuning.history_bytes_max,
    stores: topology.stores,
    catalog_store: topology.catalog_store,
    removed_stores: topology.removed_stores,
    local_catalog: topology.local_catalog,
    pubs,
  };
}
