/**
 * `LogWriter` batches the writes of all Paxos groups into appends to the log. In these tests, a write is one call of
 * `writer.add(group, number, records)`, and an append is one call of the log's `append`. `appends` lists the appends,
 * and `durable` lists the writes that were reported as durable, as "GROUP:NUMBER".
 */
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { PhxError } from '../../../src/ts/errors.js';
import { BATCH_BYTES_MAX, IN_FLIGHT_BYTES_MAX, LogWriter } from '../../../src/ts/paxos/storage/log_writer.js';
import { type LogRecord, RecordKind } from '../../../src/ts/wal/engine.js';
import { type FakeLog, fakeLog } from './fake_log.js';

function record(instance: number, bytes: number): LogRecord {
  return { kind: RecordKind.entry, group: 0, instance, body: [new Uint8Array(bytes)] };
}

interface Fixture extends FakeLog {
  readonly writer: LogWriter;
  readonly durable: string[];
  readonly failures: Error[];
}

function createFixture(): Fixture {
  const fake = fakeLog();
  const durable: string[] = [];
  const failures: Error[] = [];
  const writer = new LogWriter({
    log: fake.log,
    onDurable: (group, write) => durable.push(`${group}:${write}`),
    afterDurable: () => undefined,
    onFailure: (error) => failures.push(error),
    observer: { appendEnded: () => undefined },
    batch_bytes_max: BATCH_BYTES_MAX,
  });
  return { ...fake, writer, durable, failures };
}

test("a flush makes one append, and reports each group's last write as durable", (t) => {
  const { writer, appends, durable } = createFixture();
  writer.add(0, 1, [record(1, 10), record(2, 10)]);
  writer.add(1, 1, [record(1, 10)]);
  writer.add(0, 2, [record(3, 10)]);
  t.is(appends.length, 0);
  writer.flush();
  t.deepEqual(
    appends.map(({ instances }) => instances),
    [[1, 2, 1, 3]],
  );
  t.deepEqual(durable, []);
  appends[0]?.done(null);
  t.deepEqual(durable, ['0:2', '1:1']);
});

test('splits a write that exceeds a batch, and reports the write when its last record is durable', (t) => {
  const { writer, appends, durable } = createFixture();
  const third = Math.ceil(BATCH_BYTES_MAX / 3);
  writer.add(
    0,
    1,
    [1, 2, 3, 4, 5].map((instance) => record(instance, third)),
  );
  writer.flush();
  t.deepEqual(
    appends.map(({ instances }) => instances),
    [[1, 2], [3, 4], [5]],
  );
  for (const { bytes } of appends) t.true(bytes <= BATCH_BYTES_MAX);
  appends[0]?.done(null);
  appends[1]?.done(null);
  t.deepEqual(durable, []);
  appends[2]?.done(null);
  t.deepEqual(durable, ['0:1']);
});

test("drained resolves after all of the group's writes are reported as durable", async (t) => {
  const { writer, appends, durable } = createFixture();
  await writer.drained(0);
  writer.add(0, 1, [record(1, BATCH_BYTES_MAX)]);
  writer.add(0, 2, [record(2, 10)]);
  writer.add(1, 1, [record(1, 10)]);
  const drained = writer.drained(0).then(() => durable.push('drained'));
  writer.flush();
  appends[0]?.done(null);
  writer.add(1, 2, [record(2, 10)]);
  appends[1]?.done(null);
  await drained;
  t.deepEqual(durable, ['0:1', '0:2', '1:1', 'drained']);
});

test('a record larger than a batch is appended alone', (t) => {
  const { writer, appends } = createFixture();
  writer.add(0, 1, [record(1, 10), record(2, BATCH_BYTES_MAX + 1), record(3, 10)]);
  writer.flush();
  t.deepEqual(
    appends.map(({ instances }) => instances),
    [[1], [2], [3]],
  );
});

test('limits the bytes in flight, and appends the rest as the disk catches up', (t) => {
  const { writer, appends, durable } = createFixture();
  const count = (2 * IN_FLIGHT_BYTES_MAX) / BATCH_BYTES_MAX;
  for (let write = 1; write <= count; write += 1) writer.add(0, write, [record(write, BATCH_BYTES_MAX)]);
  writer.flush();
  t.is(appends.length, count / 2);
  for (let index = 0; index < count; index += 1) appends[index]?.done(null);
  t.is(appends.length, count);
  t.is(durable.at(-1), `0:${count}`);
});

test('a failed append stops the writer and is reported once', (t) => {
  const { writer, appends, durable, failures } = createFixture();
  writer.add(0, 1, [record(1, 10)]);
  writer.flush();
  writer.add(0, 2, [record(2, 10)]);
  writer.flush();
  const failure = new PhxError('LOG_POISONED', 'no space');
  for (const { done } of appends) done(failure);
  t.deepEqual(failures, [failure]);
  t.deepEqual(durable, []);
  writer.add(0, 3, [record(3, 10)]);
  writer.flush();
  t.is(appends.length, 2);
});

test('reports a rejected append through onFailure instead of throwing', (t) => {
  const { writer, failures, refuse } = createFixture();
  refuse(new PhxError('SIZE_TOO_LARGE', 'does not fit'));
  writer.add(0, 1, [record(1, 10)]);
  t.notThrows(() => writer.flush());
  t.is(failures.length, 1);
});

for (const [cause, refusal] of [
  ['the disk is full', 'LOG_FULL'],
  ['the log is overloaded', 'PROPOSE_FAST_REJECT'],
] as const)
  test(`queues writes while ${cause}, and appends them in order afterwards`, (t) => {
    const { writer, appends, durable, failures, refuse } = createFixture();
    refuse(new PhxError(refusal, 'no capacity', { retryable: true }));
    writer.add(0, 1, [record(1, 10)]);
    writer.flush();
    writer.add(0, 2, [record(2, BATCH_BYTES_MAX)]);
    writer.flush();
    t.deepEqual(failures, []);
    t.is(appends.length, 0);
    t.is(writer.waiting_bytes, 56 + 40 + BATCH_BYTES_MAX);
    refuse(null);
    writer.flush();
    t.deepEqual(
      appends.map(({ instances }) => instances),
      [[1], [2]],
    );
    t.is(writer.waiting_bytes, 0);
    for (const { done } of appends) done(null);
    t.deepEqual(durable, ['0:1', '0:2']);
  });

test('counts record headers towards the batch size', (t) => {
  const { writer, appends } = createFixture();
  const count = BATCH_BYTES_MAX / 48 + 1;
  for (let write = 1; write <= count; write += 1) writer.add(0, write, [record(write, 8)]);
  writer.flush();
  t.is(appends.length, 2);
});

test('reports nothing after close', (t) => {
  const { writer, appends, durable, failures } = createFixture();
  writer.add(0, 1, [record(1, 10)]);
  writer.flush();
  writer.close();
  appends[0]?.done(null);
  t.deepEqual(durable, []);
  t.deepEqual(failures, []);
});

test('the disk counts as slow while an append is overdue, but not while the writer is idle', (t) => {
  const { writer } = createFixture();
  t.false(writer.isSlow(performance.now() + 1_000));
  writer.add(0, 1, [record(1, 10)]);
  writer.flush();
  t.true(writer.isSlow(performance.now() + 1_000));
});

test('the disk counts as slow for a limited time after a slow append', async (t) => {
  const { writer, appends } = createFixture();
  writer.add(0, 1, [record(1, 10)]);
  writer.flush();
  await delay(300);
  const before_ms = performance.now();
  appends[0]?.done(null);
  t.true(writer.isSlow(before_ms));
  t.false(writer.isSlow(performance.now() + 10_000));
});
