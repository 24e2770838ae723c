/** The replies of the HTTP API, as far as the console reads them. */
export type {
  ClusterJson,
  HistoryJson,
  NodeJson,
  QueueStatsJson,
  QueueSummaryJson,
  ReconciliationJson,
  StatsJson,
  StoreJson,
} from '../gateway/cluster/schemas.js';

/** The counts of a group. They are missing if a partition did not answer. */
export type GroupCounts = Partial<
  Record<'ready' | 'in_flight' | 'delayed' | 'dead' | 'oldest_ready_age_ms' | 'workers' | 'acknowledged', number>
>;

/** A consumer group. One that consumes by cursor comes from the configuration files. */
export interface Group extends GroupCounts {
  readonly name: string;
  readonly consumes_by: 'lease' | 'cursor';
  readonly paused: boolean;
  readonly lease_ms: number;
  readonly max_attempts: number;
  readonly backoff_min_ms: number;
  readonly backoff_max_ms: number;
  readonly rate_per_s: number | null;
  readonly tenant_concurrency: number | null;
  readonly tenant_rate_per_s: number | null;
  readonly pushes?: boolean;
}

/** The settings of a queue that can change. */
export interface Settings extends Omit<Group, keyof GroupCounts | 'name' | 'consumes_by' | 'paused' | 'pushes'> {
  readonly dedup_window_ms: number;
  readonly history_ms: number;
  readonly max_bytes: number | null;
  readonly delay_ms: number;
  readonly retention_ms: number | null;
  readonly dead_letter_queue: string | null;
  readonly keep_results: boolean;
}

/** A queue. One with a `pub_id` comes from the configuration files. */
export interface Queue extends Settings {
  readonly name: string;
  readonly partitions: number;
  readonly groups: readonly Group[];
  readonly tags: Readonly<Record<string, string>>;
  /** The store of each partition. A node of release 0.2.0 omits it. */
  readonly placement?: readonly number[];
  readonly pub_id?: number;
  readonly created_at?: string;
  readonly sent?: number;
  readonly bytes?: number;
  readonly history_bytes?: number;
  readonly history_since?: string;
  readonly waiting_sends?: number;
  readonly oldest_waiting_send_age_ms?: number;
  readonly counts_error?: { readonly detail: string };
}

/** An attempt that was rejected, or whose lease expired. */
export interface FailedAttempt {
  readonly attempt: number;
  readonly at: string;
  readonly reason: string;
}

/** The state of a message in one group. The group is empty if the queue has none. */
export interface MessageStatus {
  readonly group: string;
  readonly state: 'ready' | 'in_flight' | 'delayed' | 'dead' | 'settled';
  readonly attempts: number;
  readonly reason?: string;
  readonly outcome?: 'acknowledged' | 'dead_lettered' | 'expired' | 'purged' | 'skipped' | 'unknown';
  readonly waiting_for?: 'delay' | 'retry' | 'key' | 'tenant' | 'rate' | 'pause' | 'worker';
  readonly due_at?: string;
  readonly errors?: readonly FailedAttempt[];
  readonly errors_omitted?: boolean;
  readonly worker?: string;
  readonly progress?: string;
  readonly result?: string;
  readonly result_base64?: string;
  readonly result_omitted?: 'too_large' | 'not_encodable' | 'no_space';
}

/** A stored message. It has either `body` or `body_base64`. */
export interface Message {
  readonly id: string;
  readonly sent_at: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly headers_base64?: Readonly<Record<string, string>>;
  readonly body?: string;
  readonly body_base64?: string;
  readonly key?: string;
  readonly tenant?: string;
  readonly priority: number;
  readonly dedup_id?: string;
  readonly origin?: Readonly<Record<'queue' | 'group' | 'id' | 'reason', string>> & {
    readonly attempts: number;
    readonly dedup_id?: string;
  };
}

/** A message in a listing. */
export type ListedMessage = Message & MessageStatus;

/** A page of messages. It may be short or empty without being the last. */
export interface MessagePage {
  readonly messages: readonly ListedMessage[];
  readonly next: string | null;
}

/** What a sender chooses of a message, apart from its time. */
export type Content = Partial<
  Pick<Message, 'body' | 'body_base64' | 'headers' | 'headers_base64' | 'key' | 'tenant' | 'priority'>
>;

/** A schedule. It has either `cron` and `timezone`, or `every_ms`. Only a key that may read gets its `message`. */
export interface Schedule {
  readonly name: string;
  readonly cron?: string;
  readonly timezone?: string;
  readonly every_ms?: number;
  readonly message?: Content;
  readonly missed: 'latest' | 'all' | 'none';
  readonly overlap: 'queue' | 'skip';
  readonly paused: boolean;
  readonly next_runs: readonly string[];
  readonly last_run: string | null;
  readonly missed_runs: number;
}

/** The push settings of a group, and the state of its receiver. */
export interface Push {
  readonly url: string;
  readonly concurrency: number;
  readonly timeout_ms: number;
  readonly header_count: number;
  readonly state: 'starting' | 'active' | 'down' | 'paused';
  readonly consecutive_failures: number;
  readonly secret?: string;
  readonly rotation_ends_at?: string;
  readonly last_success_at?: string;
  readonly last_failure_at?: string;
  readonly last_error?: string;
}

/** A store of a cluster that `phxqueue serve` runs. */
export interface ListedStore {
  readonly id: number;
  readonly state: string;
  readonly weight: number;
  readonly preferred_site: string | null;
  readonly partitions: number | null;
  readonly members: readonly { readonly ready: boolean; readonly site?: string }[];
}

/** A right on the queues that match a name, a prefix followed by `*`, or `*`. */
export interface Grant {
  readonly right: 'send' | 'receive' | 'read' | 'monitor' | 'admin';
  readonly queues: string;
  /** Limits `read` or `receive` to one group. */
  readonly group?: string;
}

/** An API key, without its secret. */
export interface Key {
  readonly id: string;
  readonly name: string;
  readonly state: 'active' | 'expired' | 'revoked';
  readonly grants: readonly Grant[];
  readonly expires_at: string | null;
  readonly rate_per_s: number | null;
  readonly created_at: string;
}

/** The reply of `GET /v1/whoami`. The key is null while keys are off. */
export interface Identity {
  readonly key: Key | null;
  readonly grants: readonly Grant[];
}
