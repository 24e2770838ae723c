/** The time in which the host of a virtual machine did not let its processors run, from /proc/stat (proc(5), "steal"). */
import { readFileSync } from 'node:fs';

/** Of all processors together, since the machine started. */
export interface ProcessorTicks {
  readonly all: number;
  readonly stolen: number;
}

/** Stolen time is the last of them; those behind it are parts of the first two. */
const KINDS_OF_TIME = 8;

/** Null where there is no /proc. */
export function processorTicks(): ProcessorTicks | null {
  try {
    return ticksIn(readFileSync('/proc/stat', 'utf8'));
  } catch {
    return null;
  }
}

/** Of the text of /proc/stat. */
export function ticksIn(stat: string): ProcessorTicks {
  const [, ...ticks] = stat.split(/\s+/, 1 + KINDS_OF_TIME).map(Number);
  return { all: ticks.reduce((sum, each) => sum + each, 0), stolen: ticks.at(-1) ?? 0 };
}

/** Of the time between two looks; null if one of them is missing, or no tick has passed. */
export function stolenPercent(before: ProcessorTicks | null, after: ProcessorTicks | null): number | null {
  if (before === null || after === null || after.all === before.all) return null;
  return (100 * (after.stolen - before.stolen)) / (after.all - before.all);
}
