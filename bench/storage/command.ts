/** The commands that the storage benchmark sends to its worker processes, and the metrics that they return. */
import type { LogEngine } from '../../src/ts/wal/engine.js';

/** The name of a log engine. */
export type EngineName = LogEngine['engine'];

/** The thing measured. `growing` is the portable engine on growing files; `limit` is a raw loop of writes and syncs. */
export type Subject = EngineName | 'growing' | 'limit';

/** The arguments of the `open` command. */
export interface OpenOptions {
  readonly subject: Subject;
  readonly folder: string;
  readonly segment_bytes: number;
  readonly sync: boolean;
}

/** A request to a worker process. */
export type Command =
  | ({ readonly task: 'open' } & OpenOptions)
  // Writes until the log truncates and reuses its segments.
  | { readonly task: 'prime' }
  | { readonly task: 'appends'; readonly bytes: number; readonly outstanding: number; readonly seconds: number }
  | { readonly task: 'limit'; readonly batch_bytes: number; readonly seconds: number }
  | { readonly task: 'add'; readonly items: number; readonly bytes: number; readonly seconds: number }
  | { readonly task: 'parse'; readonly items: number; readonly bytes: number; readonly seconds: number }
  | { readonly task: 'fill'; readonly records: number; readonly bytes: number }
  // Reads ranges of `entries` entries at random positions.
  | { readonly task: 'ranges'; readonly records: number; readonly entries: number; readonly seconds: number }
  | { readonly task: 'memory' }
  | { readonly task: 'close' };

/** Named numbers. */
export type Metrics<K extends string = string> = Readonly<Record<K, number>>;

/** Whether the value is an object with a number under each of the keys. */
export function hasMetrics<K extends string>(value: unknown, keys: readonly K[]): value is Metrics<K> {
  if (typeof value !== 'object' || value === null) return false;
  const found = new Map<string, unknown>(Object.entries(value));
  return keys.every((key) => typeof found.get(key) === 'number');
}

/** Checks only for `task`, because sender and receiver are the same program. */
export function isCommand(value: unknown): value is Command {
  return typeof value === 'object' && value !== null && 'task' in value;
}

/** The metrics of a closed loop. Times are per operation. */
export const LOOP_KEYS = ['per_s', 'p50_us', 'p99_us', 'loop_ns', 'thread_cpu_ns', 'process_cpu_ns'] as const;
export type LoopKey = (typeof LOOP_KEYS)[number];
/** The metrics of the `appends` and `add` commands. The batch sizes are per sync. */
export const APPEND_KEYS = [...LOOP_KEYS, 'batch_records', 'batch_bytes', 'rewritten_bytes'] as const;
export type AppendKey = (typeof APPEND_KEYS)[number];
/** The metrics of the `limit` command. */
export const LIMIT_KEYS = ['batches_per_s', 'p50_us', 'p99_us'] as const;
export type LimitKey = (typeof LIMIT_KEYS)[number];
/** The metric of the `parse` command. */
export const PARSE_KEYS = ['item_ns'] as const;
/** The metrics of the `ranges` command, per read. */
export const READ_KEYS = ['wall_us', 'loop_us'] as const;
export type ReadKey = (typeof READ_KEYS)[number];
/** The metrics of the `open` command. */
export const OPEN_KEYS = ['wall_ms', 'elapsed_ms', 'records', 'bytes'] as const;
export type OpenKey = (typeof OPEN_KEYS)[number];
/** The metrics of the `memory` command. */
export const MEMORY_KEYS = ['index_bytes', 'rss_bytes', 'heap_bytes', 'external_bytes'] as const;
export type MemoryKey = (typeof MEMORY_KEYS)[number];
