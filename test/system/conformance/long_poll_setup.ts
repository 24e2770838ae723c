/** What long_poll.test.ts shares with its long cases. */
import test, { type ExecutionContext } from 'ava';
import type { GetRequest, Init } from '../../../src/ts/protocol/messages.js';
import type { RawConnection } from '../../support/raw_connection.js';
import { until } from '../../support/waiting.js';
import { callOn, type Reply, StoreUnderTest } from './store_under_test.js';

/** Longer than any of these tests takes. */
export const WAIT_MS = 30_000;
/** Long enough that CPU starvation causes no lease expiry and no Add timeout. */
const LEASE_MS = 4_000;
/** The store that the tests of a file share. */
export let store: StoreUnderTest;

test.before(async () => {
  store = await StoreUnderTest.start({
    stores: 3,
    lease_ms: LEASE_MS,
    topic: { store_paxos_propose_timeout_ms: LEASE_MS / 2 },
  });
});
test.after.always(() => store?.stop());

interface WaitingGet {
  readonly connection: RawConnection;
  readonly answer: Promise<Reply>;
}

/** Starts a long poll at the master, and returns once the master holds it. */
export async function startWaiting(
  t: ExecutionContext,
  queue: number,
  changes: Init<GetRequest> = {},
): Promise<WaitingGet> {
  const master = await store.cluster.master();
  const connection = await store.connect(master);
  t.teardown(() => connection.close());
  const answer = callOn(connection, 'Get', store.getBody(queue, { wait_ms: WAIT_MS, ...changes }));
  // The call rejects if the test closes the connection first.
  answer.catch(() => undefined);
  await untilWaiting(master, 1);
  return { connection, answer };
}

/** Waits until this many Gets wait at the master. */
export function untilWaiting(master: number, gets: number): Promise<void> {
  return until(`${gets} Gets wait`, async () => (await store.metric('phxqueue_store_gets_waiting', master)) === gets);
}
