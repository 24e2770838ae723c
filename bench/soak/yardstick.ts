/** A fixed CPU workload. Its duration shows whether a slowdown comes from the machine or from the store. */

const TEXT = JSON.stringify(Array.from({ length: 1_000 }, (_, number) => ({ number, name: `item ${number}` })));

/** Runs the workload once, and returns its duration in microseconds (a few hundred). */
export function timeYardstick(): number {
  const began_ms = performance.now();
  JSON.parse(TEXT);
  return (performance.now() - began_ms) * 1_000;
}
