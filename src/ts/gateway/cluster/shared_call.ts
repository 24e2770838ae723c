/**
 * Wraps a call so that its callers share one result, while the call runs and for `reuse_ms` afterwards. Any number of
 * open consoles then puts a bounded load on the stores.
 */
export function sharedCall<Result>(reuse_ms: number, call: () => Promise<Result>): () => Promise<Result> {
  let result: Promise<Result> | undefined;
  let expires_ms = 0;
  return () => {
    if (result !== undefined && performance.now() < expires_ms) return result;
    expires_ms = Number.POSITIVE_INFINITY;
    result = call().finally(() => {
      expires_ms = performance.now() + reuse_ms;
    });
    return result;
  };
}
