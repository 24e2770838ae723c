/** Describes the wrong clocks and times of a store, for the health verdict. */

import { CLOCK_AGREEMENT_MS, TIME_DIFFERENCE_MS_MAX } from '../../common/time/clock_limits.js';
import { formatRoughly } from '../../common/time/duration.js';
import type { NodeJson, StoreJson } from './schemas.js';

/** Returns one sentence for each problem. `nodes` are those of the store. */
export function clockProblems({ store_id, time_ahead_ms }: StoreJson, nodes: readonly NodeJson[]): string[] {
  const problems = nodes.flatMap(({ address, role, clock }) => {
    if (clock === null || role === 'none' || Math.abs(clock.offset_ms) <= CLOCK_AGREEMENT_MS) return [];
    const difference = `${formatRoughly(Math.abs(clock.offset_ms))} ${clock.offset_ms > 0 ? 'ahead' : 'behind'}`;
    return `The clock of node ${address} is ${difference}, and is not used.`;
  });
  if (nodes.some(({ leads, clock }) => leads > 0 && clock?.source === 'none')) {
    problems.push(`No majority of the clocks of store ${store_id} agrees, so it continues from its last known time.`);
  }
  if (time_ahead_ms > TIME_DIFFERENCE_MS_MAX) {
    const problem = `The time of store ${store_id} is ${formatRoughly(time_ahead_ms)} ahead of its clocks`;
    problems.push(`${problem}: if they are right, run "phxqueue cluster reset-time".`);
  }
  return problems;
}
