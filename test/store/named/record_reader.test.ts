import test, { type ExecutionContext } from 'ava';
import { openLog } from '../../../src/ts/wal/open.js';
import { FailingLog } from '../failing_log.js';
import { StoreCluster } from '../store_fixture.js';
import { bodiesOf, connect, message, receiveAll, sendAll } from './fixture.js';

const BODY_BYTES = 5_000;

/** A log that counts the bytes that it returns, and can return wrong parts. */
class CountingLog extends FailingLog {
  read_bytes = 0;
  garbles_parts = false;

  override async read(group: number, instance: number): Promise<Uint8Array | null> {
    const body = await super.read(group, instance);
    this.read_bytes += body?.length ?? 0;
    return body;
  }

  override async readPart(group: number, instance: number, offset: number, bytes: number): Promise<Uint8Array | null> {
    this.read_bytes += bytes;
    return this.garbles_parts ? new Uint8Array(bytes) : super.readPart(group, instance, offset, bytes);
  }
}

async function startStore(t: ExecutionContext) {
  const cluster = await StoreCluster.prepare(t, { replicas: 1 });
  const logs: CountingLog[] = [];
  await cluster.startOne(0, {
    async openLog(options) {
      const log = new CountingLog(await openLog(options));
      logs.push(log);
      return log;
    },
  });
  const [log] = logs;
  if (log === undefined) throw new Error('the store has not opened its log');
  return { log, client: connect(t, cluster) };
}

test('a delivery right after its send reads nothing from the log', async (t) => {
  const { log, client } = await startStore(t);
  await client.catalog.createQueue('a');
  await sendAll(client, 'a', message('first'), message('second'));
  await sendAll(client, 'a', message('third'));
  t.deepEqual(bodiesOf(await receiveAll(client, 'a', 3)), ['first', 'second', 'third']);
  t.is(log.read_bytes, 0);
});

test('receives that alternate between large batches read only their records, and verify them', async (t) => {
  const { log, client } = await startStore(t);
  const bodyOf = (queue: string, index: number): string => `${queue} ${index}`.padEnd(BODY_BYTES);
  const queues = ['a', 'b', 'c', 'd'];
  for (const queue of queues) {
    await client.catalog.createQueue(queue);
    await sendAll(client, queue, ...Array.from({ length: 1_000 }, (_, index) => message(bodyOf(queue, index))));
  }
  log.read_bytes = 0;
  for (const index of [0, 1, 2]) {
    for (const queue of queues) t.deepEqual(bodiesOf(await receiveAll(client, queue, 1)), [bodyOf(queue, index)]);
  }
  t.true(log.read_bytes < 2 * 12 * BODY_BYTES, `${log.read_bytes} bytes were read`);
  log.garbles_parts = true;
  t.deepEqual(bodiesOf(await receiveAll(client, 'a', 1)), [bodyOf('a', 3)]);
});
