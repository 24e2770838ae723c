/** A fixed piece of work. Its time tells a machine that got slower, as those with neighbours do, from a store that did. */

const TEXT = JSON.stringify(Array.from({ length: 1_000 }, (_, number) => ({ number, name: `item ${number}` })));

/** Does the work once; returns the microseconds that it took, some hundreds. */
export function timeYardstick(): number {
  const began_ms = performance.now();
  JSON.parse(TEXT);
  return (performance.now() - began_ms) * 1_000;
}
