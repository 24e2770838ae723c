/**
 * Makes V8 optimize functions sooner while a server is busy. A single message passes through hundreds of small functions
 * once each, and V8 would leave most of them unoptimized for minutes. On an idle server, compiling costs more than it saves.
 */
import { setFlagsFromString } from 'node:v8';

const POLL_MS = 1_000;
/** A server is busy if its event loop works for this share of the time. */
const BUSY_UTILIZATION = 0.15;
/** Each busy poll keeps the option on for this many further ones, up to a limit, so that it lasts from burst to burst. */
const POLLS_PER_BUSY_POLL = 4;
const POLLS_MAX = 30;
/** A busy server optimizes a function after this share of the usual number of calls. */
const BUSY_SHARE = 1 / 25;

/** The V8 option that says how long a function runs before it is optimized, and its default. */
export interface OptimizationOption {
  readonly name: string;
  readonly usual: number;
}

const INVOCATION_COUNT = { name: '--invocation-count-for-turbofan', usual: 3_000 };
/** By V8's major version. V8 prints an error for an option that it does not know, so other versions get none. */
const OPTIONS: Readonly<Record<number, OptimizationOption>> = {
  11: { name: '--interrupt-budget', usual: 67_584 },
  12: INVOCATION_COUNT,
  13: INVOCATION_COUNT,
};

/** The option of a version of V8, if it is known. */
export function optimizationOption(v8_version: string): OptimizationOption | undefined {
  return OPTIONS[Number.parseInt(v8_version, 10)];
}

/** Follows the load for the rest of the process's life. The option applies to all threads. */
export function optimizeEarlyWhileBusy(): void {
  const option = optimizationOption(process.versions.v8);
  if (option === undefined) return;
  let last = performance.eventLoopUtilization();
  let polls_left = 0;
  const poll = (): void => {
    const is_busy = performance.eventLoopUtilization(last).utilization >= BUSY_UTILIZATION;
    const was_on = polls_left > 0;
    last = performance.eventLoopUtilization();
    polls_left = is_busy ? Math.min(POLLS_MAX, polls_left + POLLS_PER_BUSY_POLL) : Math.max(0, polls_left - 1);
    const is_on = polls_left > 0;
    if (is_on !== was_on) setFlagsFromString(`${option.name}=${Math.round(option.usual * (is_on ? BUSY_SHARE : 1))}`);
  };
  setInterval(poll, POLL_MS).unref();
}
