import type { TopicFiles } from '../../../config/global_config.js';
import { servesPub } from '../../../config/topic.js';
import type { PartitionAddress } from '../../../protocol/messages.js';
import { isValidName, pubIdOfName } from '../../../protocol/queues/settings.js';
import type { Topology } from '../../../store_client/queues/connection/connection.js';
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

/** Builds the view from one load of the topic's files. */
export function queueView({ topic, stores }: TopicFiles, view: StoreView): QueueView {
  const pubs = topic.pubs.map(({ pub_id, name, consumer_group_ids }) => {
    const queue_ids = [...new Set(topic.queuesOf(topic.queueInfoByCount(pub_id, 0)?.queue_info_id ?? 0))];
    const partitions = stores
      .filter((store) => servesPub(store, pub_id))
      .flatMap(({ store_id }) => queue_ids.map((queue_id) => ({ store_id, queue_id })));
    const is_valid = isValidName(name) && pubIdOfName(name) === null;
    return { pub_id, name: is_valid ? name : '', consumer_group_ids, partitions };
  });
  return {
    topic_id: view.topic_id,
    store_id: view.store_id,
    addressOf: (replica) => view.addressOf(replica),
    propose_wait_threshold_ms: view.propose_wait_threshold_ms,
    history_bytes_max: topic.topic.store_hold_bytes,
    stores,
    pubs,
  };
}
