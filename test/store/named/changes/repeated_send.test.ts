import test from 'ava';
import { sleep } from '../../../../src/ts/common/environment.js';
import { PhxError } from '../../../../src/ts/errors.js';
import { decode, encode } from '../../../../src/ts/protocol/messages.js';
import { checkRemembered } from '../../../../src/ts/store/named/replicated/changes/repeated_send.js';
import { GroupSequences, SEQUENCE_LIMITS } from '../../../../src/ts/store/shared/producer_sequences.js';
import { QueueConnection } from '../../../../src/ts/store_client/queues/connection.js';
import { fullTest } from '../../../support/tiers.js';
import { TOPIC_ID } from '../../requests.js';
import { message } from '../fixture.js';
import { startVirtual } from '../master/background/virtual_store.js';
import { refusalOf, START_MS, TestQueue } from '../replicated/leases/fixture.js';

fullTest('a queue with too many senders refuses an evicted repetition, and its neighbour recognises one', async (t) => {
  const { cluster, client, clock, run } = startVirtual(t);
  const topology = () => ({ topic_id: TOPIC_ID, stores: cluster.stores });
  const connection = new QueueConnection({ rpc: cluster.rpc, topology, environment: clock });
  const { queue: payments } = await run(client.catalog.createQueue('payments'));
  const { queue: bulk } = await run(client.catalog.createQueue('bulk'));
  const send = (queue: typeof bulk, producer: number, age_ms = 0) => {
    const request = { messages: [{ body: Buffer.from('pay') }], producer_id: BigInt(producer), sequences: [1], age_ms };
    return connection.callPartition('Send', { queue, index: 0 }, request);
  };
  await run(send(payments, 1));
  const { producers_max } = SEQUENCE_LIMITS;
  for (let first = 1; first <= producers_max; first += 1_024) {
    await run(Promise.all(Array.from({ length: 1_024 }, (_, at) => send(bulk, first + at))));
  }
  t.deepEqual(await run(send(payments, 1, 60_000)), { ids: [1], duplicates: [true] });
  const error = await t.throwsAsync(run(send(bulk, 1, 60_000)), { message: /"bulk" has had too many senders/ });
  t.like(error, { reason: 'sequence_settled', outcome_unknown: true });
  t.like(await run(send(bulk, producers_max + 1)), { ids: [producers_max + 1] });
});

test('a client does not repeat a send with an unknown outcome on a newer queue of the same name', async (t) => {
  const { client, cluster, clock, run } = startVirtual(t);
  const other = cluster.connect();
  await run(client.catalog.createQueue('jobs'));
  const { call } = cluster.rpc;
  cluster.rpc.call = async (...request) => {
    cluster.rpc.call = call;
    await call(...request);
    await sleep(clock, 2_500);
    await other.catalog.deleteQueue('jobs');
    await other.catalog.createQueue('jobs');
    throw new PhxError('RPC_TIMEOUT', 'no reply');
  };
  const error = await t.throwsAsync(run(client.send('jobs', [message('a')])));
  t.like(error, { reason: 'queue_not_found', outcome_unknown: true });
  t.deepEqual(await run(other.receive('jobs')), []);
});

test('a first attempt is never taken for a repetition, even in the millisecond of an eviction', (t) => {
  const { partition } = new TestQueue();
  const sequences = new GroupSequences({ ...SEQUENCE_LIMITS, producers_max: 1 });
  for (const producer of ['evicted', 'kept']) {
    const numbers = { producer, settled_below: 0, runs: [{ first: 1, items: 1 }] };
    sequences.take(partition.queue_id, numbers, START_MS, () => 1, partition.queue.queue_uid);
  }
  const refusalAt = (age_ms: number): string | null => {
    const send = decode('SendCommand', encode('SendCommand', { attempt: { age_ms }, messages: [{ sequence: 1 }] }));
    return refusalOf(() => checkRemembered(sequences, partition, 'unknown', send, START_MS));
  };
  t.deepEqual([refusalAt(0), refusalAt(1)], [null, 'sequence_settled']);
});
