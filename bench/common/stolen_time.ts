/** Reads steal time from /proc/stat: the time in which the host of a virtual machine did not run the machine's CPUs. */
import { readFileSync } from 'node:fs';

/** Clock ticks since boot, summed over all CPUs. */
export interface ProcessorTicks {
  readonly all: number;
  readonly stolen: number;
}

/** Steal time is the last of these columns. The guest columns after it are already included in the first two. */
const TIME_COLUMNS = 8;

/** Reads the current ticks. Returns null without /proc. */
export function processorTicks(): ProcessorTicks | null {
  try {
    return ticksIn(readFileSync('/proc/stat', 'utf8'));
  } catch {
    return null;
  }
}

/** Parses the text of /proc/stat. */
export function ticksIn(stat: string): ProcessorTicks {
  const [, ...ticks] = stat.split(/\s+/, 1 + TIME_COLUMNS).map(Number);
  return { all: ticks.reduce((sum, each) => sum + each, 0), stolen: ticks.at(-1) ?? 0 };
}

/** Returns the share of steal time between two samples; null if a sample is missing or no tick has passed. */
export function stolenPercent(before: ProcessorTicks | null, after: ProcessorTicks | null): number | null {
  if (before === null || after === null || after.all === before.all) return null;
  return (100 * (after.stolen - before.stolen)) / (after.all - before.all);
}
