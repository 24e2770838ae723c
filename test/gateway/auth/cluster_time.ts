import type { Gateway } from '../../../src/ts/gateway/gateway.js';

/** Makes a gateway read the time in the catalog master's replies as a later one. */
export async function advanceClusterTime({ keys }: Pick<Gateway, 'keys'>, by_ms: number): Promise<void> {
  const observe = keys.clock.observe.bind(keys.clock);
  keys.clock.observe = (time_ms, asked_ms) => observe(time_ms + by_ms, asked_ms);
  await keys.cache.refresh();
}
