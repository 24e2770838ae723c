import { every, type Periodic } from '../common/time/periodic.js';

/** How often `repeat` calls `interval_ms` and checks whether `run` is due. This is also the precision of its timing. */
const CHECK_MS = 1_000;

/** Calls `run` periodically until it is stopped. `interval_ms` may return a different interval at any time. */
export function repeat(interval_ms: () => number, run: () => void): Periodic {
  let last_at_ms = performance.now();
  return every(CHECK_MS, () => {
    const now_ms = performance.now();
    if (now_ms - last_at_ms < interval_ms() - CHECK_MS / 2) return;
    last_at_ms = now_ms;
    run();
  });
}
