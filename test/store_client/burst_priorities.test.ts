/** Priorities still count while several gateways divide a burst. */
import test, { type ExecutionContext } from 'ava';
import { sleep } from '../../src/ts/common/time/environment.js';
import { decode, encode } from '../../src/ts/protocol/messages.js';
import { QueueConnection } from '../../src/ts/store_client/queues/connection/connection.js';
import { Readiness } from '../../src/ts/store_client/queues/receiving/readiness.js';
import { TOPIC_ID } from '../store/requests.js';
import { startVirtual } from '../support/virtual_store.js';

async function start(t: ExecutionContext) {
  const { cluster, clock, client, run } = startVirtual(t, 1, 4);
  await run(client.catalog.createQueue('jobs', { partitions: 2 }));
  const target = await run(client.catalog.withGroup('jobs', 'default', {}, async (found) => found));
  const body = Buffer.from(encode('WatchResponse', { available: [1, 3], priorities: [9, 1], is_share: true }));
  const call = () => sleep(clock, 200).then(() => ({ result: 0, body }));
  const topology = () => ({ topic_id: TOPIC_ID, stores: cluster.stores });
  const connection = new QueueConnection({ rpc: cluster.rpc, topology, environment: clock });
  const readiness = new Readiness(connection, { call }, target);
  t.teardown(() => readiness.close());
  const nextPartition = async () => {
    const since_ms = clock.monotonic_ms();
    const wait = { max: 10, per_key: 1, signal: undefined, joins_partitions: false, asks_again: true };
    return (await run(readiness.next({ since_ms, until_ms: since_ms + 1_000, ...wait })))?.[0]?.index;
  };
  return { readiness, nextPartition };
}

test("a partition's urgent remainder comes before the allotment of a less urgent one", async (t) => {
  const { readiness, nextPartition } = await start(t);
  t.is(await nextPartition(), 0);
  readiness.reportReply(0, decode('LeaseResponse', encode('LeaseResponse', { available: 5, next_priority: 9 })));
  t.is(await nextPartition(), 0);
});
