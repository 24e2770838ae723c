/** How long the event loops of servers were busy without a break, as `turn_watch.ts` writes it down in them. */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Cost } from './row.js';

/** Has a server write down its turns: options of Node.js for it. */
export const WATCH_TURNS: readonly string[] = ['--import', new URL('./turn_watch.js', import.meta.url).href];

/** The longest turn and the longest callback of a short time that ended then. */
export interface Turn {
  readonly at_ms: number;
  readonly turn_ms: number;
  readonly callback_ms: number;
}

/** `folder`: the working directory of the server, which has a folder for logs. */
export function turnsFile(folder: string, pid: number): string {
  return join(folder, 'log', `turns.${pid}`);
}

export function turnLine({ at_ms, turn_ms, callback_ms }: Turn): string {
  return `${at_ms} ${turn_ms} ${callback_ms}\n`;
}

/** Processor time in milliseconds; null if nothing was written down. */
export type LongestTurns = Pick<Cost, 'store_turn_ms' | 'store_callback_ms'>;

/** The longest turn and the longest callback of these servers since then. */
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
