/** What demonstrations have in common. */

/** Something that has to hold in the end. */
export interface Check {
  readonly what: string;
  readonly held: boolean;
}

/** Prints what held and what did not. */
export function printChecks(checks: readonly Check[]): void {
  console.log('');
  for (const { what, held } of checks) console.log(`  ${held ? 'ok    ' : 'FAILED'}  ${what}`);
  console.log('');
}

/** Seconds since a time on the monotonic clock, as text. */
export function seconds(since_ms: number): string {
  return ((performance.now() - since_ms) / 1000).toFixed(1);
}

/**
 * The outcome of a story; null as soon as `signal` fires. Ctrl-C stops the servers, too, and without them the story would go on trying
 * for minutes: nobody waits for that.
 */
export function unlessInterrupted<T>(story: Promise<T>, signal: AbortSignal): Promise<T | null> {
  return Promise.race([story, interruption(signal)]);
}

/** Resolves once `signal` fires. */
export function interruption(signal: AbortSignal): Promise<null> {
  return new Promise((resolve) => {
    if (signal.aborted) resolve(null);
    signal.addEventListener('abort', () => resolve(null), { once: true });
  });
}
