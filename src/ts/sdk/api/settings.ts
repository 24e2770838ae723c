/**
 * The settings and counts of queues and groups. The settings are spelled out, because a mapped type would have no doc
 * comments. The build fails if their names or types differ from those in `common/queue_api/queue_settings.ts`.
 */
import type { MessageKind } from './kind.js';

/** The settings of a queue that a group may override. */
export interface GroupSettings {
  /**
   * How long a worker may hold a message without extending its lease.
   * @default 30000
   */
  readonly leaseMs: number;
  /**
   * The failed deliveries after which a message becomes a dead letter; 0 means unlimited.
   * @default 25 (the fifth crash or timeout in a row then also makes one)
   */
  readonly maxAttempts: number;
  /**
   * The wait before the first retry. It doubles with each further retry.
   * @default 1000
   */
  readonly backoffMinMs: number;
  /**
   * The longest wait before a retry.
   * @default 3600000 (an hour), or 300000 for a queue that is created with `maxAttempts`
   */
  readonly backoffMaxMs: number;
  /**
   * The most deliveries per second to each group.
   * @default null (unlimited)
   */
  readonly ratePerS: number | null;
  /**
   * The most messages that each group has in flight, across all workers. It must be at least `partitions`.
   * @default 0 (unlimited)
   */
  readonly concurrency?: number;
  /**
   * The most messages of one tenant that each group has in flight, across all workers.
   * @default null (unlimited)
   */
  readonly tenantConcurrency?: number | null;
  /**
   * The most deliveries per second of one tenant's messages to each group.
   * @default null (unlimited)
   */
  readonly tenantRatePerS?: number | null;
  /**
   * Whether a dead letter blocks the later messages of its key until it is redriven or dropped. With null it does,
   * unless its handler has refused it, as with a `NonRetryableError`, or the queue has `deadLetterQueue` or `retentionMs`.
   * `true` excludes those two settings. For a group, null means that it follows its queue.
   * @default null
   */
  readonly strictOrder?: boolean | null;
}

/** The settings of a queue that can be changed. */
export interface QueueSettings extends GroupSettings {
  /**
   * The shortest time for which the queue remembers a `dedupId`.
   * @default 300000
   */
  readonly dedupWindowMs: number;
  /**
   * How long a message stays available for a replay, with its status and result. It counts from the end of its job.
   * @default 86400000 (24 hours)
   */
  readonly historyMs: number;
  /**
   * A queue with this many unconsumed bytes refuses sends.
   * @default null (unlimited)
   */
  readonly maxBytes: number | null;
  /**
   * The delay of a message that sets none.
   * @default 0
   */
  readonly delayMs: number;
  /**
   * Unconsumed messages of this age expire.
   * @default null (never)
   */
  readonly retentionMs: number | null;
  /**
   * The queue to which dead letters move.
   * @default null (they stay in their group)
   */
  readonly deadLetterQueue: string | null;
  /**
   * Whether a handler's return value is stored, as JSON, as the result of its message.
   * @default false
   */
  readonly keepResults?: boolean;
  /** Has no effect, because every queue has stable keys. `false` is refused. */
  readonly stableKeys?: boolean;
  /**
   * Whether the queue refuses its deletion, that of its groups, and a purge or an abort without a filter.
   * @default false
   */
  readonly protected?: boolean;
  /** Labels that the server does not interpret. */
  readonly tags: Readonly<Record<string, string>>;
}

/** The settings of a new queue. */
export interface NewQueueSettings extends Partial<QueueSettings> {
  /**
   * The number of partitions, from 1 to 64. It cannot be changed later.
   * @default 1
   */
  readonly partitions?: number;
  /**
   * The groups that the queue starts with.
   * @default ['default']
   */
  readonly groups?: readonly string[];
  /**
   * The ids of the stores that get the queue's partitions. `phxqueue queue move` changes them later.
   * @default all stores, by weight
   */
  readonly stores?: readonly number[];
}

/** The kinds that a group gets: 1 to 100 names or results of `Queue.kind`, with 4 KiB in all. */
export type KindFilter = readonly (string | Pick<MessageKind, 'name'>)[];

/** A group that `Client.createQueue` declares with a filter. It is added if it is missing, whatever `ifExists` says. */
export interface FilteredGroup {
  readonly name: string;
  readonly kinds: KindFilter;
}

/** Settings that a group overrides. Null removes an override, so that the group follows its queue. */
type GroupOverrides = { readonly [Name in keyof GroupSettings]?: GroupSettings[Name] | null | undefined };

/** The options of `Group.create`. A new group follows its queue in the settings that are left out. */
export interface NewGroupSettings extends GroupOverrides {
  /**
   * The group gets only the messages of these kinds, and skips the others. Null removes the filter. A change leaves the
   * group's backlog as it is.
   * @default an existing group keeps its filter, and a new one gets all messages
   */
  readonly kinds?: KindFilter | null | undefined;
  /**
   * Adds to the filter in one step, so an older process that starts again removes nothing. A new group gets only these
   * kinds, and an existing one without a filter still gets all messages. It excludes `kinds`.
   */
  readonly addKinds?: KindFilter | undefined;
  /**
   * Whether the group starts at the oldest message that the queue still has, or after the newest.
   * @default 'earliest'
   */
  readonly start?: 'earliest' | 'latest';
  /** Has no effect, because an existing group always keeps the overrides that the call does not name. */
  readonly ifExists?: 'update' | undefined;
}

/** The changes of `Group.update`. */
export type GroupChanges = GroupOverrides & Pick<NewGroupSettings, 'kinds' | 'addKinds'>;

/** A group with the settings that are in effect. Its counts are missing while a partition does not answer. */
export interface GroupInfo extends GroupSettings {
  readonly name: string;
  readonly paused: boolean;
  /** True while the group pushes its messages to a URL. */
  readonly pushes?: boolean;
  /** Set if the group gets only the messages of these kinds. */
  readonly kinds?: readonly string[];
  /** Set if the group overrides settings of its queue: their names in the HTTP API, such as `lease_ms`. */
  readonly overridden?: readonly string[];
  /** Set while a partition holds the whole group: when the last such hold ends. */
  readonly heldUntil?: Date;
  /** Set while tenants have holds: their number, summed over the partitions. */
  readonly heldTenants?: number;
  readonly ready?: number;
  readonly inFlight?: number;
  readonly delayed?: number;
  readonly dead?: number;
  /** The keys that a dead letter blocks. Redrive or drop those dead letters. */
  readonly blockedKeys?: number;
  /**
   * An upper bound of the ready messages that do not wait for their key. It is capped by `concurrency`, and is 0 during
   * a pause.
   */
  readonly deliverable?: number;
  readonly oldestReadyAgeMs?: number;
  readonly workers?: number;
  readonly received?: number;
  readonly acknowledged?: number;
  /** The attempts that were rejected or whose leases expired. */
  readonly failed?: number;
  readonly deadLettered?: number;
  readonly expired?: number;
  readonly discarded?: number;
}

/** A queue with its groups. Its counts are missing while a partition does not answer. */
export interface QueueInfo extends QueueSettings {
  readonly name: string;
  readonly partitions: number;
  /** The store of each partition. */
  readonly placement?: readonly number[];
  readonly groups: readonly GroupInfo[];
  readonly createdAt?: Date;
  readonly updatedAt?: Date;
  readonly sent?: number;
  /** The messages that every group has skipped. Set if there are any, or if a group has `kinds`. */
  readonly unmatched?: number;
  /** The size of the history, and when its oldest message became ready. Older settled messages have no status. */
  readonly historyBytes?: number;
  readonly historySince?: Date;
  /** Set while a limit keeps the history shorter than `historyMs`: `size`, `memory`, `heap`, `disk` or `state`. */
  readonly historyCutBy?: string;
  /** When the newest message that this limit has removed had ended. */
  readonly historyCutAt?: Date;
  readonly bytes?: number;
  /** The messages of this queue's acks and schedules that have not reached their queues yet. */
  readonly waitingSends?: number;
  readonly oldestWaitingSendAgeMs?: number;
}

/** The messages of one tenant in one group. */
export interface TenantInfo {
  readonly name: string;
  /** The messages that wait for a worker, for their key or for a limit. */
  readonly ready: number;
  readonly inFlight: number;
  /** The messages that wait for a retry. */
  readonly delayed: number;
  /** Set while the tenant is on hold: when its hold ends. */
  readonly heldUntil?: Date;
}
