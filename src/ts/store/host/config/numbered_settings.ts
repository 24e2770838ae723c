/** The numbered queues of a topic, and the pubs that use them. */
export interface NumberedSettings {
  /** All queues of the topic, without duplicates. */
  readonly queue_ids: readonly number[];
  readonly pubs: readonly PubSettings[];
  /** The consumer groups that no consumer serves. The store keeps no items for them. */
  readonly ignored_consumer_groups: readonly number[];
  readonly skip_rules: readonly SkipRule[];
  /** The store runs each of these replays once. */
  readonly replays: readonly ReplayInfo[];
}

/** A pub, which is a destination for producers. */
export interface PubSettings {
  readonly pub_id: number;
  /** The name under which the pub appears among the named queues, or '' for `pub-N`. */
  readonly name: string;
  readonly consumer_group_ids: readonly number[];
  /** The queues that hold the pub's items, including its retry queues. */
  readonly queue_ids: ReadonlySet<number>;
  /** The queues to which producers send. */
  readonly first_queue_ids: ReadonlySet<number>;
  /** The stores that accept the pub's items. */
  readonly store_ids: readonly number[];
}

/** Selects items that are acknowledged without a delivery. A field that is null matches every item. */
export interface SkipRule {
  readonly uin: bigint | null;
  readonly pub_id: number | null;
  readonly handle_id: number | null;
  readonly consumer_group_id: number | null;
  readonly queue_ids: ReadonlySet<number> | null;
}

/** A request to deliver retained items again. The fields are those of the `Replay` RPC. */
export interface ReplayInfo {
  readonly consumer_group_ids: readonly number[];
  readonly pub_ids: readonly number[];
  readonly queue_ids: readonly number[];
  readonly cursor_id: bigint;
  readonly timestamp: bigint;
}

/** The settings of a store that has only named queues. */
export const NO_NUMBERED_QUEUES: NumberedSettings = {
  queue_ids: [],
  pubs: [],
  ignored_consumer_groups: [],
  skip_rules: [],
  replays: [],
};
