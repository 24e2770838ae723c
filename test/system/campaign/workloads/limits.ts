/** Concurrency, rate limits and priorities. */
import assert from 'node:assert/strict';
import { Ledger } from '../ledger.js';
import { assertCounts, type Context, createQueue, eventually, type Workload } from '../workload.js';

const TENANTS = ['a', 'a', 'a', 'b', 'b', 'c'];
const LIMITS = { concurrency: 2, tenantConcurrency: 1, ratePerS: 4, tenantRatePerS: 20 };

/** The leases stay within their limits, and no limit strands a message. The rates themselves are not measured. */
export async function limits(context: Context): Promise<Workload> {
  const open = await createQueue(context, 'limits', LIMITS);
  return {
    rest_ms: 1_500,
    async cycle(body) {
      await open().sendBatch(TENANTS.map((tenant) => ({ body, tenant })));
      await eventually('the tenants have no backlog', async () => {
        const tenants = await open().group().tenants();
        const leases = tenants.map(({ inFlight }) => inFlight);
        const total = leases.reduce((sum, count) => sum + count, 0);
        assert(total <= LIMITS.concurrency && Math.max(...leases) <= LIMITS.tenantConcurrency, `leases: ${leases}`);
        return total === 0 && tenants.every(({ ready }) => ready === 0);
      });
    },
    check: (cycles) => assertCounts(open(), { sent: TENANTS.length * cycles }),
  };
}

/** With one message in flight at a time, a backlog runs by priority. */
export async function priorities(context: Context): Promise<Workload> {
  const open = await createQueue(context, 'priorities', { concurrency: 1 });
  const ledger = new Ledger(context.deliveries, ['priorities/default']);
  return {
    rest_ms: 2_000,
    async cycle(id) {
      await open().group().pause();
      await open().sendBatch([4, 0, 9].map((priority) => ({ body: `${id}/${priority}`, priority })));
      await open().group().resume();
      await ledger.expect([9, 4, 0].map((priority) => ({ token: `${id}/${priority}`, key: id, outcome: 'stored' })));
    },
    check: async () => ledger.check((await open().info()).sent),
  };
}
