/** A handler that only counts items. Its worker process writes the counts to a file on exit. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { HandlerResult } from '../../src/ts/consumer/handler.js';

/** The environment variable that names the folder for the count files. */
export const COUNTS_FOLDER = 'BENCH_COUNTS_FOLDER';

/** The counts of one worker process. */
export interface HandlerCounts {
  readonly handled: number;
  /** When the first and the last item arrived, in Unix milliseconds. */
  readonly first_at_ms: number;
  readonly last_at_ms: number;
  /** CPU time since the first item. */
  readonly cpu_s: number;
  readonly rss_mib: number;
}

const MIB = 1024 * 1024;

let handled = 0;
let first_at_ms = 0;
let last_at_ms = 0;
let cpu_before: NodeJS.CpuUsage | undefined;

/** Counts one item. */
export default async function count(): Promise<HandlerResult> {
  last_at_ms = Date.now();
  if (handled === 0) {
    first_at_ms = last_at_ms;
    cpu_before = process.cpuUsage();
  }
  handled += 1;
  return 'OK';
}

process.on('exit', () => {
  const folder = process.env[COUNTS_FOLDER];
  if (folder === undefined || handled === 0) return;
  const { user, system } = process.cpuUsage(cpu_before);
  const counts: HandlerCounts = {
    handled,
    first_at_ms,
    last_at_ms,
    cpu_s: (user + system) / 1e6,
    rss_mib: process.memoryUsage.rss() / MIB,
  };
  writeFileSync(join(folder, `${process.pid}.json`), JSON.stringify(counts));
});
