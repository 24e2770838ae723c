/** What master.test.ts shares with its long cases. */
import test from 'ava';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { until } from '../../support/waiting.js';
import { type Reply, StoreUnderTest } from './store_under_test.js';

/** Long enough that CPU starvation causes no lease expiry and no Add timeout. */
const LEASE_MS = 4_000;
const PROPOSE_TIMEOUT_MS = 2_000;
/** The number of Adds that may wait for a free instance before the store refuses further Adds. */
export const WAITING_MAX = 6;
/** The store that the tests of a file share. */
export let store: StoreUnderTest;

test.before(async () => {
  store = await StoreUnderTest.start({
    stores: 3,
    lease_ms: LEASE_MS,
    topic: {
      store_paxos_propose_timeout_ms: PROPOSE_TIMEOUT_MS,
      store_paxos_max_hold_threads: WAITING_MAX / 2,
      store_paxos_batch_count: 2,
    },
  });
});
test.after.always(() => store?.stop());

/** Calls the replicas in turn until the master answers. */
export async function callMaster(method: string, body: Uint8Array): Promise<Reply & { replica: number }> {
  let found: (Reply & { replica: number }) | null = null;
  await until(`a master answers ${method}`, async () => {
    for (const replica of [0, 1, 2]) {
      if (!(store.cluster.stores[replica]?.running ?? false)) continue;
      const answer = await store.call(method, body, replica);
      if (answer.result !== RetCode.NOT_MASTER && answer.result !== RetCode.NO_MASTER) found = { ...answer, replica };
    }
    return found !== null;
  });
  return found ?? { result: RetCode.SYS, status_line: '', body: Buffer.alloc(0), replica: -1 };
}
