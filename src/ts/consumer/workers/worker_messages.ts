/** What a consumer server and its worker processes tell each other. */
import type { AssignedQueue, LogLevel, QueueProgress } from '../assigned_queue.js';
import type { ServingSettings } from '../runtime.js';
import type { TallyReport } from '../stats.js';

/** What a worker process needs to know once, when it starts. */
export interface WorkerSettings {
  readonly global_config_path: string;
  readonly topic_name: string;
  /** URLs of handler modules by handle_id. */
  readonly handler_modules: Readonly<Record<string, string>>;
  readonly serving: ServingSettings;
  /** How long handlers may take to finish when the worker stops, in milliseconds. */
  readonly grace_ms: number;
}

/**
 * The configuration that the parent goes by, as contents of files by their paths. What is on the disk may be half written, or
 * refused.
 */
export type ConfigTexts = readonly (readonly [path: string, text: string])[];

/** A `Crash` as JSON can carry it. */
export type SavedCrash = readonly [cursor_id: number, isolated: boolean];

/** What the parent tells a worker. */
export type ToWorker =
  | {
      readonly kind: 'start';
      /** Which worker of the consumer it is, from 0. */
      readonly index: number;
      readonly settings: WorkerSettings;
      readonly config: ConfigTexts;
      readonly queues: readonly AssignedQueue[];
      /** The crash histories that the previous worker saved, by queue key. */
      readonly crashes: Readonly<Record<string, readonly SavedCrash[]>>;
    }
  /** These are the queues and the configuration from now on. */
  | { readonly kind: 'assign'; readonly config: ConfigTexts; readonly queues: readonly AssignedQueue[] }
  | { readonly kind: 'stop'; readonly grace_ms: number };

/** What a worker tells its parent. */
export type FromWorker =
  /** The worker begins to import the handler modules. */
  | { readonly kind: 'loading' }
  | { readonly kind: 'ready' }
  /** The crash history of a queue, as it would be if the worker died now. */
  | { readonly kind: 'crashes'; readonly queue_key: string; readonly crashes: readonly SavedCrash[] }
  | { readonly kind: 'log'; readonly level: LogLevel; readonly line: string }
  | { readonly kind: 'tally'; readonly report: TallyReport }
  | { readonly kind: 'progress'; readonly queues: readonly QueueProgress[] }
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

function isServingSettings(value: unknown): value is ServingSettings {
  return (
    isRecord(value) &&
    typeof value['dead_letter_path'] === 'string' &&
    haveNumbers(value, ['handlers_concurrent_max']) &&
    (value['on_error'] === 'retry' || value['on_error'] === 'hold') &&
    isRecord(value['handler_limits']) &&
    haveNumbers(value['handler_limits'], ['deadline_ms', 'grace_ms']) &&
    isRecord(value['window_limits']) &&
    haveNumbers(value['window_limits'], ['items_max', 'bytes_max'])
  );
}

function isQueueProgress(value: unknown): value is QueueProgress {
  if (!isRecord(value) || !haveNumbers(value, ['consumer_group_id', 'store_id', 'queue_id', 'in_flight'])) return false;
  const isCursor = (name: string): boolean => value[name] === null || typeof value[name] === 'number';
  return isCursor('acknowledged') && isCursor('fetched');
}

function isWorkerSettings(value: unknown): value is WorkerSettings {
  return (
    isRecord(value) &&
    typeof value['global_config_path'] === 'string' &&
    typeof value['topic_name'] === 'string' &&
    haveNumbers(value, ['grace_ms']) &&
    isServingSettings(value['serving']) &&
    isRecord(value['handler_modules']) &&
    Object.values(value['handler_modules']).every((url) => typeof url === 'string')
  );
}

function isTallyReport(value: unknown): value is TallyReport {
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

function isText(value: unknown): value is ConfigTexts[number] {
  return Array.isArray(value) && value.length === 2 && value.every((part) => typeof part === 'string');
}

/** Tells whether a message that arrived over IPC is one that a worker understands. */
export function isToWorker(value: unknown): value is ToWorker {
  if (!isRecord(value)) return false;
  switch (value['kind']) {
    case 'start':
      return (
        haveNumbers(value, ['index']) &&
        isRecord(value['crashes']) &&
        isWorkerSettings(value['settings']) &&
        isListOf(value['config'], isText) &&
        isListOf(value['queues'], isAssignedQueue)
      );
    case 'assign':
      return isListOf(value['config'], isText) && isListOf(value['queues'], isAssignedQueue);
    case 'stop':
      return typeof value['grace_ms'] === 'number';
    default:
      return false;
  }
}

const LOG_LEVELS: readonly unknown[] = ['debug', 'info', 'warn', 'error'] satisfies LogLevel[];

/** Tells whether a message that arrived over IPC is one that a parent understands. */
export function isFromWorker(value: unknown): value is FromWorker {
  if (!isRecord(value)) return false;
  switch (value['kind']) {
    case 'loading':
    case 'ready':
      return true;
    case 'crashes':
      return typeof value['queue_key'] === 'string' && isListOf(value['crashes'], isSavedCrash);
    case 'log':
      return LOG_LEVELS.includes(value['level']) && typeof value['line'] === 'string';
    case 'failed':
      return typeof value['reason'] === 'string';
    case 'progress':
      return isListOf(value['queues'], isQueueProgress);
    case 'tally':
      return isTallyReport(value['report']);
    default:
      return false;
  }
}
