/** Adapts the campaign to a machine that is short of CPU. */
import { availableParallelism, loadavg } from 'node:os';

/** The campaign itself stays below this many runnable threads for each core. */
const OWN_LOAD = 3;
const SLOWDOWN_MAX = 8;

/**
 * Lengthens an interval or a lease by the machine's present overload. Otherwise the workloads would stop being light,
 * and leases would expire before their messages have reached a handler.
 */
export function stretched(time_ms: number): number {
  const [load = 0] = loadavg();
  return time_ms * Math.min(1 + Math.floor(load / availableParallelism() / OWN_LOAD), SLOWDOWN_MAX);
}
