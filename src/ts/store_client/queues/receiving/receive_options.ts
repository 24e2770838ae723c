/** The options of a receive, and the checks of their values. */
import type { QueueEntry } from '../../../protocol/messages.js';
import { checkArgument, checkInteger } from '../../../protocol/queues/errors.js';
import { BATCH_MESSAGES_MAX, checkKey, LEASE_MS_MAX, RECEIVE_WAIT_MS_MAX } from '../../../protocol/queues/limits.js';
import type { CallOptions } from '../connection/connection.js';
import type { NewLeases } from './received_messages.js';
import type { WorkerName } from './worker_reporter.js';

/** Options of a receive. */
export interface ReceiveOptions extends CallOptions {
  /** @default 'default' */
  readonly group?: string;
  /**
   * The most messages to return. A receive need not ask all partitions, so it may return fewer although more are ready.
   * @default 1
   */
  readonly max?: number | undefined;
  /**
   * How long to wait if no message is ready.
   * @default 0
   */
  readonly wait_ms?: number;
  /**
   * A receive from a queue with one partition fails once it has found no master for this long.
   * @default it searches until its wait ends
   */
  readonly master_wait_ms?: number | undefined;
  /**
   * Whether the worker has been silent since before this receive. It then has to confirm even a lease that comes at once.
   * @default false
   */
  readonly has_waited?: boolean;
  /**
   * Whether a receive that has only watched asks the partitions once more when its wait ends.
   * @default true
   */
  readonly asks_at_end?: boolean;
  /**
   * Whether a receive that waits may lease from several partitions at once. A group that pushes never does.
   * @default true
   */
  readonly joins_partitions?: boolean | undefined;
  /** @default the group's setting */
  readonly lease_ms?: number | undefined;
  /**
   * The most messages with the same key to return. The worker must handle them in order, and stop at a failure.
   * @default 1
   */
  readonly per_key?: number | undefined;
  /**
   * How many messages with `may_share` the worker's process has leased. Unless it is 0, the receive must not wait, and gets
   * only messages that may run beside those.
   * @default 0
   */
  readonly suspects_held?: number | undefined;
  /**
   * Lets a caller repeat a receive whose reply was lost, and get the same leases.
   * @default an id that covers the client's own retries
   */
  readonly request_id?: string;
  /**
   * Whether an earlier request may have had this `request_id`. If so, every partition is first asked for its leases.
   * @default true
   */
  readonly repeated?: boolean;
  /**
   * Whether the worker sends this `request_id` for the first time. If the master has recently seen a `cancel` with
   * that id, the cancel has overtaken this receive, and the receive leases nothing.
   * @default false
   */
  readonly is_first?: boolean;
  /**
   * Ends the receives with this `request_id` that still wait, at any gateway, and returns only the leases that they have.
   * @default false
   */
  readonly cancel?: boolean | undefined;
  /**
   * Counts the receive among the group's `workers`.
   * @default not counted
   */
  readonly worker?: WorkerName | undefined;
  /**
   * The `revision` of the group's push settings. While a group pushes, only a receive with it gets messages.
   * @default 0, for a worker
   */
  readonly push_revision?: number;
  /**
   * Whether the receiver may be a worker from before release 0.8.0. A queue with stable keys refuses it.
   * @default false
   */
  readonly may_be_old?: boolean | undefined;
  /**
   * Is told about the leases before they are returned, and takes over the duty to confirm them.
   * @default the client confirms them
   */
  readonly onLeases?: ((leases: NewLeases) => void) | undefined;
  /** Throws if the receive is not meant for the queue that has this name now. */
  readonly checkQueue?: ((queue: QueueEntry) => void) | undefined;
}

/** Throws a QueueError if an option is out of range, or contradicts another one. */
export function checkReceiveOptions(options: ReceiveOptions): void {
  const { max = 1, per_key = 1, wait_ms = 0, lease_ms, request_id = '' } = options;
  checkInteger('max', max, 1, BATCH_MESSAGES_MAX);
  checkInteger('per_key', per_key, 1, BATCH_MESSAGES_MAX);
  checkInteger('wait_ms', wait_ms, 0, RECEIVE_WAIT_MS_MAX);
  if (lease_ms !== undefined) checkInteger('lease_ms', lease_ms, 1, LEASE_MS_MAX);
  checkKey('request_id', request_id);
  checkArgument(!options.cancel || request_id !== '', 'cancel needs the request_id of a receive', 'request_id');
  checkArgument(!options.suspects_held || wait_ms === 0, 'a receive with suspects_held cannot wait', 'wait_ms');
  checkKey('worker', options.worker?.name ?? '');
}
