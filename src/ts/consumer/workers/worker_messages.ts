/** The IPC messages between a consumer and its worker processes. */
import type { LogFields, LogLevel } from '../../common/diagnostics/logger.js';
import type { AssignedQueue, QueueStatus } from '../assigned_queue.js';
import type { ServingSettings } from '../runtime.js';
import type { ConsumerStats } from '../stats.js';

/** The settings that a worker process receives at its start. */
export interface WorkerSettings {
  readonly global_config_path: string;
  readonly topic_name: string;
  /** URLs of handler modules by handle_id. */
  readonly handler_modules: Readonly<Record<string, string>>;
  readonly serving: ServingSettings;
  /** How long running handlers get to finish when the worker stops without a request from its parent. */
  readonly grace_ms: number;
}

/**
 * The parent's configuration, as file contents by path. Workers do not read the files on disk, which may be half
 * written or invalid.
 */
export type ConfigTexts = readonly (readonly [path: string, text: string])[];

/**
 * One entry of a queue's crash history, in a form that JSON can carry. If `isolated`, the item at `cursor_id` was
 * running alone when the process died. Otherwise the items up to `cursor_id` were in flight.
 */
export type SavedCrash = readonly [cursor_id: number, isolated: boolean];

/** A message from the parent to a worker. */
export type ToWorker =
  | {
      readonly kind: 'start';
      /** The worker's number within its consumer, starting at 0. */
      readonly index: number;
      readonly settings: WorkerSettings;
      readonly config: ConfigTexts;
      readonly queues: readonly AssignedQueue[];
      /** The crash histories that the previous worker saved, by queue key. */
      readonly crashes: Readonly<Record<string, readonly SavedCrash[]>>;
    }
  /** Replaces the worker's queues and configuration. */
  | { readonly kind: 'assign'; readonly config: ConfigTexts; readonly queues: readonly AssignedQueue[] }
  | { readonly kind: 'stop'; readonly grace_ms: number };

/** A message from a worker to its parent. */
export type FromWorker =
  /** The worker has started to import the handler modules. */
  | { readonly kind: 'loading' }
  | { readonly kind: 'ready' }
  /** The crash history of a queue, as it would be if the worker died now. */
  | { readonly kind: 'crashes'; readonly queue_key: string; readonly crashes: readonly SavedCrash[] }
  | { readonly kind: 'log'; readonly level: LogLevel; readonly message: string; readonly fields?: LogFields }
  | { readonly kind: 'stats'; readonly report: ConsumerStats }
  | { readonly kind: 'progress'; readonly queues: readonly QueueStatus[] }
  | { readonly kind: 'failed'; readonly reason: string };

type Fields = Readonly<Record<string, unknown>>;

function isRecord(value: unknown): value is Fields {
  return typeof value === 'object' && value !== null;
}

function haveNumbers(value: Fields, names: readonly string[]): boolean {
  return names.every((name) => typeof value[name] === 'number');
}

function isListOf<T>(value: unknown, isElement: (element: unknown) => element is T): value is T[] {
  return Array.isArray(value) && value.every(isElement);
}

function isAssignedQueue(value: unknown): value is AssignedQueue {
  if (!isRecord(value) || !haveNumbers(value, ['consumer_group_id', 'store_id', 'queue_id'])) return false;
  return value['taken_over_by'] === undefined || typeof value['taken_over_by'] === 'string';
}

function isQueueStatus(value: unknown): value is QueueStatus {
  if (!isRecord(value) || !haveNumbers(value, ['consumer_group_id', 'store_id', 'queue_id', 'in_flight'])) return false;
  const isCursor = (name: string): boolean => value[name] === null || typeof value[name] === 'number';
  return isCursor('acknowledged') && isCursor('fetched');
}

function isStats(value: unknown): value is ConsumerStats {
  return (
    isRecord(value) &&
    isRecord(value['counts']) &&
    haveNumbers(value['counts'], ['handled', 'errors', 'retries', 'dead_letters']) &&
    isListOf(value['lags'], isAssignedQueue)
  );
}

function isSavedCrash(value: unknown): value is SavedCrash {
  return Array.isArray(value) && Number.isInteger(value[0]) && typeof value[1] === 'boolean';
}

const TO_WORKER_KINDS: readonly unknown[] = ['start', 'assign', 'stop'] satisfies ToWorker['kind'][];

/** Whether an IPC message is meant for the worker. Only `WorkerPool` sends these kinds, so their fields are trusted. */
export function isToWorker(value: unknown): value is ToWorker {
  return isRecord(value) && TO_WORKER_KINDS.includes(value['kind']);
}

const LOG_LEVELS: readonly unknown[] = ['debug', 'info', 'warn', 'error'] satisfies LogLevel[];

/** Validates an IPC message from a worker. Handler modules can call `process.send` too, so the fields are checked. */
export function isFromWorker(value: unknown): value is FromWorker {
  if (!isRecord(value)) return false;
  switch (value['kind']) {
    case 'loading':
    case 'ready':
      return true;
    case 'crashes':
      return typeof value['queue_key'] === 'string' && isListOf(value['crashes'], isSavedCrash);
    case 'log':
      if (value['fields'] !== undefined && !isRecord(value['fields'])) return false;
      return LOG_LEVELS.includes(value['level']) && typeof value['message'] === 'string';
    case 'failed':
      return typeof value['reason'] === 'string';
    case 'progress':
      return isListOf(value['queues'], isQueueStatus);
    case 'stats':
      return isStats(value['report']);
    default:
      return false;
  }
}
