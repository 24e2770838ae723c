/** Two copies of the package in one process. */
import { BasicTracerProvider, InMemorySpanExporter, SimpleSpanProcessor } from '@opentelemetry/sdk-trace-base';
import test, { type ExecutionContext } from 'ava';
import { RELEASE } from '../../../../src/ts/common/copies.js';
import { SILENT_LOGGER } from '../../../../src/ts/common/diagnostics/logger.js';
import { packageVersion } from '../../../../src/ts/common/version.js';
import * as own from '../../../../src/ts/index.js';
import { instrument } from '../../../../src/ts/opentelemetry.js';
import { outbox } from '../../../../src/ts/postgres.js';
import { skipWaits, untilIdle } from '../../../../src/ts/testing.js';
import { nodeInProcess } from '../../../support/node.js';
import { loadCopy } from '../../../support/second_copy.js';
import { gate, newName, SETTINGS } from '../fixture.js';

const [other, newer] = [await loadCopy(), await loadCopy('99.0.0')];
const url = await nodeInProcess();

class CardDeclined extends own.NonRetryableError {
  override name = 'CardDeclined';
}

/** A client and a queue of the other copy. */
async function foreign(t: ExecutionContext): Promise<{ client: own.Client; queue: own.Queue }> {
  const client = await other.connect(url, { logger: SILENT_LOGGER });
  t.teardown(() => client.close({ timeoutMs: 0 }));
  return { client, queue: await client.createQueue(newName(), SETTINGS) };
}

test.serial('the test helpers take the client and the queue of another copy', async (t) => {
  const { client, queue } = await foreign(t);
  await queue.send(1, { delayMs: 3_600_000 });
  await untilIdle(client);
  t.is(await skipWaits(queue), 1);
});

test.serial("instrument traces another copy's sends, and once if both copies call it", async (t) => {
  const { queue } = await foreign(t);
  const exporter = new InMemorySpanExporter();
  const tracerProvider = new BasicTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] });
  for (const start of [instrument, other.instrument]) {
    t.teardown(start({ tracerProvider }));
    await queue.send(1);
    await tracerProvider.forceFlush();
    t.is(exporter.getFinishedSpans().length, 1);
    exporter.reset();
  }
});

test('RELEASE is the version of the package', (t) => {
  t.is<string, string>(RELEASE, packageVersion());
});

test('instanceof matches the errors of any copy, and no others', (t) => {
  const kinds = [own.PhxQueueError, own.SendBatchError, own.NonRetryableError, own.StepFailedError, CardDeclined];
  const kindsOf = (value: unknown): unknown[] => kinds.filter((kind) => value instanceof kind);
  for (const copy of [own, other, newer]) {
    const error = new copy.PhxQueueError('closed', 'text');
    const failure = new copy.StepFailedError('pay', { name: 'Error', message: 'text' });
    t.deepEqual(kindsOf(error), [own.PhxQueueError]);
    t.deepEqual(kindsOf(new copy.SendBatchError(error, [error])), [own.PhxQueueError, own.SendBatchError]);
    t.deepEqual(kindsOf(new copy.NonRetryableError()), [own.NonRetryableError]);
    t.deepEqual(kindsOf(failure), [own.NonRetryableError, own.StepFailedError]);
    t.deepEqual([null, 'text', new Error(), { ...error }, copy.PhxQueueError.prototype].flatMap(kindsOf), []);
  }
});

test("instanceof matches another copy's objects", async (t) => {
  const { client, queue } = await foreign(t);
  await queue.send(1);
  const [message] = await queue.receive();
  t.true(client instanceof own.Client && queue instanceof own.Queue);
  t.true(queue.group('default') instanceof own.Group && queue.source('one') instanceof own.Source);
  t.true(message instanceof own.Message && message instanceof own.StoredMessage);
});

test("a subclass of another copy's NonRetryableError is not retried", async (t) => {
  const { queue } = await foreign(t);
  const dead = gate<number>();
  queue.work(() => Promise.reject(new CardDeclined()), { onDeadLetter: (_, { attempt }) => dead.open(attempt) });
  await queue.send(1);
  t.is(await dead.opened, 1);
});

test("a step's failure has another copy's class in every run", async (t) => {
  const { queue } = await foreign(t);
  const matches: boolean[] = [];
  let charges = 0;
  const charge = (): Promise<void> => Promise.reject(new CardDeclined(`charge ${++charges}`));
  queue.work(async ({ step }) => {
    await step.run('pay', charge).catch((error) => matches.push(error instanceof CardDeclined));
    if (matches.length === 1) throw new Error('run again');
  });
  await queue.result((await queue.send(1)).id);
  t.deepEqual({ matches, charges }, { matches: [true, true], charges: 1 });
});

test("the outbox applies the codec of another copy's queue, and refuses the queue of another release", async (t) => {
  const encoded: string[] = [];
  const codec = { encode: (text: string) => Buffer.of(encoded.push(text)), decode: () => '' };
  const tx = { query: async () => ({ rows: [] }) };
  await outbox.send(tx, other.createClient(url).queue('orders', { codec }), 'body');
  t.deepEqual(encoded, ['body']);
  await t.throwsAsync(outbox.send(tx, newer.createClient(url).queue('orders'), 1), { message: /same release/ });
});
