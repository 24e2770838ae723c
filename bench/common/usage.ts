/** Measures the CPU time, memory and disk writes of the servers and of this process, mostly from /proc. */
import { readFileSync } from 'node:fs';
import type { Cost } from './row.js';
import { processorTicks, stolenPercent } from './stolen_time.js';
import { longestTurns } from './turns.js';

/** The unit of the times in /proc (USER_HZ). */
const TICKS_PER_S = 100;
const PAGE_BYTES = 4096;
const MIB = 1024 * 1024;
const MILLION = 1e6;

interface Usage {
  readonly cpu_s: number;
  readonly rss_bytes: number;
}

/** A server whose resource usage is measured. */
export interface WatchedServer {
  readonly pid: number | null;
  /** Bytes that its log has written to the disk, since it started. */
  readonly writtenBytes: () => Promise<number | null>;
}

/** Returns the usage of one process, without its children. Returns null if it has exited or there is no /proc. */
export async function usageOf(pid: number | null): Promise<Usage | null> {
  return readUsage(`/proc/${pid}/stat`);
}

function readUsage(path: string): Usage | null {
  try {
    // Under load, each step of an asynchronous read can wait a second for its turn of the event loop.
    const stat = readFileSync(path, 'utf8');
    // `fields[0]` is the third field of the file, which follows the command name.
    const fields = stat
      .slice(stat.lastIndexOf(')') + 2)
      .split(' ')
      .map(Number);
    const [cpu_ticks = 0, system_ticks = 0] = fields.slice(11, 13);
    return {
      cpu_s: (cpu_ticks + system_ticks) / TICKS_PER_S,
      rss_bytes: (fields[21] ?? 0) * PAGE_BYTES,
    };
  } catch {
    return null;
  }
}

/** Returns the most resident memory that a running process has had since it started. */
export async function peakRssBytes(pid: number | null): Promise<number> {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8');
  return Number(/^VmHWM:\s+(\d+) kB$/m.exec(status)?.[1]) * 1024;
}

/** A sample of a server's cumulative usage. */
interface UsageSample {
  readonly cpu_s: number;
  readonly main_thread_s: number;
  readonly written_bytes: number;
}

/** Watches servers and this process from `start` until `cost`. */
export class UsageWatch {
  readonly #servers: readonly WatchedServer[];
  readonly #before: readonly (UsageSample | null)[];
  readonly #own_before = process.cpuUsage();
  readonly #ticks_before = processorTicks();
  readonly #since_ms = Date.now();

  static async start(servers: readonly WatchedServer[]): Promise<UsageWatch> {
    return new UsageWatch(servers, await Promise.all(servers.map(sampleUsage)));
  }

  private constructor(servers: readonly WatchedServer[], before: readonly (UsageSample | null)[]) {
    this.#servers = servers;
    this.#before = before;
  }

  /** Returns the usage since `start`, relative to `items` items. Bytes written are the average of the replicas. */
  async cost(items: number, payload_bytes: number): Promise<Cost> {
    const { user, system } = process.cpuUsage(this.#own_before);
    const after = await Promise.all(this.#servers.map(sampleUsage));
    const deltas = after.flatMap((sample, index) => {
      const before = this.#before[index];
      if (sample === null || before === null || before === undefined) return [];
      const rise = (key: keyof UsageSample): number => sample[key] - before[key];
      return [{ cpu_s: rise('cpu_s'), main_thread_s: rise('main_thread_s'), written_bytes: rise('written_bytes') }];
    });
    const payload = items * payload_bytes;
    const complete = items > 0 && deltas.length > 0 && deltas.length === this.#servers.length;
    const sum = (key: keyof UsageSample): number => deltas.reduce((total, each) => total + each[key], 0);
    const busiest_s = Math.max(...deltas.map(({ main_thread_s }) => main_thread_s));
    const usages = await Promise.all(this.#servers.map(({ pid }) => usageOf(pid)));
    const pids = this.#servers.map(({ pid }) => pid);
    return {
      store_cpu_s_per_million: complete ? (sum('cpu_s') / items) * MILLION : null,
      main_thread_s_per_million: complete ? (busiest_s / items) * MILLION : null,
      client_cpu_s_per_million: items > 0 ? (user + system) / items : null,
      store_rss_mib: complete ? Math.max(...usages.map((usage) => usage?.rss_bytes ?? 0)) / MIB : null,
      client_rss_mib: process.memoryUsage.rss() / MIB,
      ...(await longestTurns(pids, this.#since_ms)),
      written_per_payload_byte: complete && payload > 0 ? sum('written_bytes') / deltas.length / payload : null,
      stolen_percent: stolenPercent(this.#ticks_before, processorTicks()),
    };
  }
}

async function sampleUsage({ pid, writtenBytes }: WatchedServer): Promise<UsageSample | null> {
  const main = readUsage(`/proc/${pid}/task/${pid}/stat`);
  const [usage, written_bytes] = await Promise.all([usageOf(pid), writtenBytes()]);
  if (usage === null || main === null || written_bytes === null) return null;
  return { cpu_s: usage.cpu_s, main_thread_s: main.cpu_s, written_bytes };
}
