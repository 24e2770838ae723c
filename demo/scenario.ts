/** Helpers that both demo scenarios use. */

/** A condition that a scenario verifies. */
export interface Check {
  readonly description: string;
  readonly passed: boolean;
}

/** Prints one line for each check. */
export function printChecks(checks: readonly Check[]): void {
  console.log('');
  for (const { description, passed } of checks) console.log(`  ${passed ? 'ok    ' : 'FAILED'}  ${description}`);
  console.log('');
}

/** Formats the seconds elapsed since `since_ms`, a value of `performance.now()`. */
export function seconds(since_ms: number): string {
  return ((performance.now() - since_ms) / 1000).toFixed(1);
}

/**
 * Resolves to the result of `scenario`, or to null as soon as `signal` fires. Ctrl-C also stops the servers, and the
 * scenario would then keep retrying for minutes.
 */
export function unlessInterrupted<T>(scenario: Promise<T>, signal: AbortSignal): Promise<T | null> {
  return Promise.race([scenario, interruption(signal)]);
}

/** Resolves once `signal` fires. */
export function interruption(signal: AbortSignal): Promise<null> {
  return new Promise((resolve) => {
    if (signal.aborted) resolve(null);
    signal.addEventListener('abort', () => resolve(null), { once: true });
  });
}
