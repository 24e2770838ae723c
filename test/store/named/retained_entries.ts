/** Finds leaks in indexes that an object does not expose. */
import { NumberMap } from '../../../src/ts/store/queue/collections/number_map.js';

/** Runs synchronous code, and returns the number of entries that are left in the maps to which it has written. */
export function entriesLeftBy(run: () => void): number {
  const written = new Set<{ readonly size: number }>();
  const restorers = [Map.prototype, NumberMap.prototype].map((prototype) => {
    const { set } = prototype;
    function recordingSet(this: { readonly size: number }, ...entry: unknown[]): unknown {
      written.add(this);
      return Reflect.apply(set, this, entry);
    }
    Object.assign(prototype, { set: recordingSet });
    return () => Object.assign(prototype, { set });
  });
  try {
    run();
  } finally {
    for (const restore of restorers) restore();
  }
  return [...written].reduce((sum, { size }) => sum + size, 0);
}
