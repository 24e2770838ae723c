/** Reads the event-loop turn times that turn_watch.ts records in the servers. */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Cost } from './row.js';

/** The Node.js options that make a server record its turns. */
export const WATCH_TURNS: readonly string[] = ['--import', new URL('./turn_watch.js', import.meta.url).href];

/** The CPU time of the longest event-loop turn and of the longest callback in the period that ended at `at_ms`. */
export interface Turn {
  readonly at_ms: number;
  readonly turn_ms: number;
  readonly callback_ms: number;
}

/** Returns the path of a server's turn file. `folder` is the server's working directory. */
export function turnsFile(folder: string, pid: number): string {
  return join(folder, 'log', `turns.${pid}`);
}

/** Formats one line of a turn file. */
export function turnLine({ at_ms, turn_ms, callback_ms }: Turn): string {
  return `${at_ms} ${turn_ms} ${callback_ms}\n`;
}

/** CPU time in milliseconds; null if nothing was recorded. */
export type LongestTurns = Pick<Cost, 'store_turn_ms' | 'store_callback_ms'>;

/** Returns the longest turn and the longest callback of these servers since `since_ms`, a Unix time. */
export async function longestTurns(pids: readonly (number | null)[], since_ms: number): Promise<LongestTurns> {
  const turns = (await Promise.all(pids.map(turnsOf))).flat().filter(({ at_ms }) => at_ms >= since_ms);
  const longest = (key: keyof Turn): number | null =>
    turns.length === 0 ? null : turns.reduce((most, turn) => Math.max(most, turn[key]), 0);
  return { store_turn_ms: longest('turn_ms'), store_callback_ms: longest('callback_ms') };
}

async function turnsOf(pid: number | null): Promise<Turn[]> {
  if (pid === null) return [];
  const text = await readFile(turnsFile(`/proc/${pid}/cwd`, pid), 'utf8').catch(() => '');
  return text.split('\n').map((line) => {
    const [at_ms = 0, turn_ms = 0, callback_ms = 0] = line.split(' ').map(Number);
    return { at_ms, turn_ms, callback_ms };
  });
}
