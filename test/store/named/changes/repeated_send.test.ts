import test from 'ava';
import { sleep } from '../../../../src/ts/common/time/environment.js';
import { PhxError } from '../../../../src/ts/errors.js';
import { decode, encode } from '../../../../src/ts/protocol/messages.js';
import { checkRemembered } from '../../../../src/ts/store/host/changes/repeated_send.js';
import { GroupSequences, SEQUENCE_LIMITS } from '../../../../src/ts/store/shared/producer_sequences.js';
import { like } from '../../../support/like.js';
import { startVirtual } from '../../../support/virtual_store.js';
import { message } from '../fixture.js';
import { refusalOf, START_MS, TestQueue } from '../replicated/leases/fixture.js';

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
  like(t, error, { reason: 'queue_not_found', outcome_unknown: true });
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
