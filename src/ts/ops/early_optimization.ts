import { setFlagsFromString } from 'node:v8';

/** The code that runs before this time is mostly that of the start, which is not worth optimizing. */
const START_MS = 10_000;
/** By V8's major version. V8 prints an error for an option that it does not know, so other versions get none. */
const OPTIONS: Readonly<Record<string, string>> = {
  11: '--interrupt-budget=2000',
  12: '--invocation-count-for-turbofan=100',
  13: '--invocation-count-for-turbofan=100',
};

/** The option that makes a version of V8 optimize functions sooner, if one is known. */
export function earlyOptimizationOption(v8_version: string): string | undefined {
  return OPTIONS[Number.parseInt(v8_version, 10)];
}

/**
 * Makes V8 optimize functions after about a thirtieth of the usual number of calls, in all threads. A single message
 * passes through hundreds of small functions once each, and V8 would leave most of them unoptimized for minutes.
 */
export function optimizeEarly(): void {
  const option = earlyOptimizationOption(process.versions.v8);
  if (option !== undefined) setTimeout(setFlagsFromString, START_MS, option).unref();
}
