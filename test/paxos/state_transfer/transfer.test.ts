/**
 * Tests the transfer of a checkpoint between replicas. The sender offers it, and the receiver requests it part by part.
 * While it serves those requests (a stream), the sender pins the checkpoint, so that its chunks stay in the log.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { lineLogger } from '../../../src/ts/common/diagnostics/logger.js';
import { PhxError } from '../../../src/ts/errors.js';
import {
  CHUNK_BYTES,
  type CheckpointRecord,
  payloadBytes,
  sameCheckpoint,
  shadowGroupOf,
} from '../../../src/ts/paxos/checkpoint/format.js';
import { CheckpointStore } from '../../../src/ts/paxos/checkpoint/store.js';
import { PART_BYTES, type SnapshotMessage } from '../../../src/ts/paxos/state_transfer/messages.js';
import {
  DOWNLOADS_MAX,
  SnapshotReceiver,
  type SnapshotReceiverOptions,
  SnapshotSender,
  type SnapshotSenderOptions,
} from '../../../src/ts/paxos/state_transfer/transfer.js';
import { type LogEngine, RecordKind } from '../../../src/ts/wal/engine.js';
import { like } from '../../support/like.js';
import { SHORT_POLL_MS, until, untilFound } from '../../support/waiting.js';
import { append, folderInMemory, open } from '../../wal/fixture.js';

const GROUP = 2;
const SENDER = 1;
const RECEIVER = 3;
const STATE_BYTES = 3 * PART_BYTES + 100;
const SENDING: SnapshotSenderOptions = {
  part_bytes_max: PART_BYTES,
  bytes_per_s: Number.POSITIVE_INFINITY,
  idle_timeout_ms: 1_000,
};
const RECEIVING: SnapshotReceiverOptions = { retry_ms: 100, stall_timeout_ms: 500, idle_timeout_ms: 1_000 };

interface Sent {
  readonly to: number;
  readonly message: SnapshotMessage;
}

/** A sender and a receiver with separate logs. The test delivers their messages and advances their clock. */
class Pair {
  now_ms = 0;
  applied = 0;
  /** Messages that have not been delivered yet. */
  readonly sent: Sent[] = [];
  readonly installed: CheckpointRecord[] = [];
  readonly failures: unknown[] = [];
  readonly warnings: string[] = [];
  readonly logs: readonly [LogEngine, LogEngine];
  readonly store: CheckpointStore;
  readonly receiver_store: CheckpointStore;
  sender: SnapshotSender;
  readonly receiver: SnapshotReceiver;
  /** Resolves when the receiver's group is suspended. */
  suspension: Promise<void> = Promise.resolve();
  /** The result of the receiver's `cancelInstall` callback. */
  can_cancel = false;
  disk_full_count = 0;
  isLost: (message: SnapshotMessage) => boolean = () => false;
  /** The error that appends to the receiver's log throw, if any. */
  refusal: PhxError | null = null;

  private constructor(logs: readonly [LogEngine, LogEngine], sending: SnapshotSenderOptions) {
    this.logs = logs;
    this.store = new CheckpointStore(logs[0]);
    const refusing: LogEngine = Object.create(logs[1], {
      append: {
        value: (...[records, done]: Parameters<LogEngine['append']>) => {
          if (this.refusal !== null) throw this.refusal;
          logs[1].append(records, done);
        },
      },
    });
    this.receiver_store = new CheckpointStore(refusing);
    this.sender = this.newSender(sending);
    this.receiver = new SnapshotReceiver(
      {
        store: this.receiver_store,
        send: (to, _group, message) => this.sent.push({ to, message }),
        appliedThrough: () => this.applied,
        prepare: async (_group, { instance }) => {
          await this.suspension;
          // `own_through` is the last instance that the replica applied itself, rather than received in a checkpoint.
          return instance > this.applied ? { own_through: this.applied } : null;
        },
        cancelInstall: () => this.can_cancel,
        onDiskFull: () => {
          this.disk_full_count += 1;
        },
        onInstalled: (group) => {
          const record = this.receiver_store.record(group);
          if (record !== null) this.installed.push(record);
        },
        onFailure: (error) => this.failures.push(error),
        logger: lineLogger((_level, line) => this.warnings.push(line)),
      },
      RECEIVING,
    );
  }

  static async start(t: ExecutionContext, sending: Partial<SnapshotSenderOptions> = {}): Promise<Pair> {
    const options = { segment_bytes: 4 * CHUNK_BYTES };
    const logs = [
      await open(t, 'portable', folderInMemory(t), options),
      await open(t, 'portable', folderInMemory(t), options),
    ] as const;
    const pair = new Pair(logs, { ...SENDING, ...sending });
    await pair.checkpoint(100);
    return pair;
  }

  /** The sender's newest checkpoint. */
  get record(): CheckpointRecord {
    const record = this.store.record(GROUP);
    if (record === null) throw new Error('there is no checkpoint');
    return record;
  }

  newSender(options: SnapshotSenderOptions): SnapshotSender {
    return new SnapshotSender(
      this.store,
      (to, _group, message) => this.sent.push({ to, message }),
      (_group, error) => this.failures.push(error),
      options,
    );
  }

  /** Writes a checkpoint on the sender. */
  checkpoint(instance: number, bytes = STATE_BYTES): Promise<CheckpointRecord> {
    return this.store.write(GROUP, {
      instance,
      // `chain` is the running checksum of all applied values, which replicas compare to detect divergence.
      chain: 7,
      // `first_needed` is the oldest log entry that the state machine rereads after a restore.
      first_needed: instance - 5,
      first_retained: instance - 50,
      own_through: instance,
      configurations: [Buffer.from('members')],
      state: [Buffer.alloc(bytes, `state ${instance} `)],
      retention: [Buffer.from('retention')],
    });
  }

  /** The next message that was sent. */
  async next(): Promise<SnapshotMessage> {
    return untilFound('a message is sent', () => this.sent.shift()?.message);
  }

  deliver(message: SnapshotMessage): void {
    if (this.isLost(message)) return;
    if (message.type === 'snapshot_offer') this.receiver.onOffer(SENDER, GROUP, message.head, this.now_ms);
    else if (message.type === 'snapshot_part') this.receiver.onPart(SENDER, GROUP, message, this.now_ms);
    else this.sender.onFetch(RECEIVER, GROUP, message, this.now_ms);
  }

  /** Delivers messages until `isDone` returns true. */
  async run(isDone: () => boolean): Promise<void> {
    while (!isDone()) {
      const message = await untilFound('a message is sent or the run is done', () =>
        isDone() ? null : this.sent.shift()?.message,
      );
      if (message !== null) this.deliver(message);
    }
  }

  /** Delivers messages until the checkpoint is installed and the sender has closed its stream. */
  finish(): Promise<void> {
    return this.run(() => this.installed.length > 0 && this.sender.streams === 0);
  }
}

async function receiveParts(pair: Pair, parts: number): Promise<void> {
  await pair.run(() => (pair.receiver.progress(GROUP)?.received_bytes ?? 0) >= parts * PART_BYTES);
}

test('transfers a checkpoint in parts and stores it on the receiver', async (t) => {
  const pair = await Pair.start(t);
  pair.applied = 40;
  t.true(pair.sender.offer(RECEIVER, GROUP, 0));
  await pair.finish();
  const sent = await pair.store.read(GROUP);
  const got = await pair.receiver_store.read(GROUP);
  t.deepEqual(got?.payload, sent?.payload);
  // The receiver sets two fields itself: it retains only the needed entries (`first_retained`), and records the last
  // instance that it had applied (`own_through`).
  like(t, got?.record, { instance: 100, chain: 7, first_needed: 95, first_retained: 95, own_through: 40 });
  t.deepEqual(pair.installed, [got?.record]);
  t.is(pair.receiver.progress(GROUP), null);
  t.deepEqual([pair.failures, pair.warnings], [[], []]);
});

test('offers nothing without a checkpoint', async (t) => {
  const pair = await Pair.start(t);
  t.false(pair.sender.offer(RECEIVER, GROUP + 1, 0));
  t.is(pair.sent.length, 0);
});

test('ignores duplicate requests, duplicate parts and parts from another peer', async (t) => {
  const pair = await Pair.start(t);
  pair.sender.offer(RECEIVER, GROUP, 0);
  pair.deliver(await pair.next());
  const request = await pair.next();
  pair.deliver(request);
  pair.deliver(request);
  const part = await pair.next();
  if (part.type !== 'snapshot_part') throw new Error(part.type);
  pair.receiver.onPart(2, GROUP, part, 0);
  t.is(pair.receiver.progress(GROUP)?.received_bytes, 0, 'the part was not requested from that replica');
  pair.deliver(part);
  pair.deliver(part);
  t.is(pair.receiver.progress(GROUP)?.received_bytes, PART_BYTES);
  await pair.finish();
  t.is((await pair.receiver_store.read(GROUP))?.record.instance, 100);
});

test('requests a lost part again at the same offset', async (t) => {
  const pair = await Pair.start(t);
  pair.sender.offer(RECEIVER, GROUP, 0);
  await receiveParts(pair, 2);
  pair.deliver(await pair.next());
  t.is((await pair.next()).type, 'snapshot_part', 'this part is never delivered');
  pair.now_ms += RECEIVING.retry_ms - 1;
  pair.receiver.tick(pair.now_ms);
  t.is(pair.sent.length, 0);
  pair.now_ms += 1;
  pair.receiver.tick(pair.now_ms);
  like(t, await (async () => pair.sent[0]?.message)(), { type: 'snapshot_fetch', offset: 2 * PART_BYTES });
  await pair.finish();
  t.is(pair.installed.length, 1);
});

test('requests a damaged part again', async (t) => {
  const pair = await Pair.start(t);
  pair.sender.offer(RECEIVER, GROUP, 0);
  await receiveParts(pair, 1);
  pair.deliver(await pair.next());
  const part = await pair.next();
  if (part.type !== 'snapshot_part') throw new Error(part.type);
  pair.deliver({ ...part, bytes: Buffer.from(part.bytes).fill(0, 10, 20) });
  t.regex(pair.warnings.join(), /damaged checkpoint part/);
  await pair.finish();
  t.is(pair.installed.length, 1);
});

test('resumes at the same offset after the sender restarts', async (t) => {
  const pair = await Pair.start(t);
  pair.sender.offer(RECEIVER, GROUP, 0);
  await receiveParts(pair, 2);
  pair.sent.splice(0);
  pair.sender.close();
  pair.sender = pair.newSender(SENDING);
  pair.now_ms += RECEIVING.retry_ms;
  pair.receiver.tick(pair.now_ms);
  const offsets: number[] = [];
  await pair.run(() => {
    for (const { message } of pair.sent) if (message.type === 'snapshot_part') offsets.push(message.offset);
    return pair.installed.length > 0 && pair.sender.streams === 0;
  });
  t.deepEqual([...new Set(offsets)], [2 * PART_BYTES, 3 * PART_BYTES]);
});

test('pins a checkpoint during its transfer, and truncates it afterwards if a newer one exists', async (t) => {
  const pair = await Pair.start(t);
  const { first_chunk } = pair.store.record(GROUP) ?? { first_chunk: 0 };
  pair.sender.offer(RECEIVER, GROUP, 0);
  await receiveParts(pair, 1);
  await pair.checkpoint(200);
  t.is(pair.logs[0].bounds(shadowGroupOf(GROUP))?.first, first_chunk);
  await pair.finish();
  t.is(pair.installed[0]?.instance, 100);
  t.is(pair.logs[0].bounds(shadowGroupOf(GROUP))?.first, pair.store.record(GROUP)?.first_chunk);
});

test('a receiver that ignores an outdated offer gets the next checkpoint at once', async (t) => {
  const pair = await Pair.start(t);
  pair.applied = 120;
  pair.sender.offer(RECEIVER, GROUP, pair.now_ms);
  pair.deliver(await pair.next());
  t.is(pair.sender.streams, 0, 'an offer alone pins nothing');
  await pair.checkpoint(200);
  pair.sender.offer(RECEIVER, GROUP, pair.now_ms);
  await pair.run(() => pair.installed.length > 0);
  t.is(pair.installed[0]?.instance, 200);
});

test('offers the newest checkpoint after a timeout if the final acknowledgement was lost', async (t) => {
  const pair = await Pair.start(t);
  const { record } = pair;
  pair.isLost = (message) => message.type === 'snapshot_fetch' && message.offset === payloadBytes(record);
  pair.sender.offer(RECEIVER, GROUP, pair.now_ms);
  await pair.run(() => pair.installed.length > 0);
  t.is(pair.sender.streams, 1);
  pair.applied = 100;
  await pair.checkpoint(200);
  pair.now_ms += 5_000;
  pair.sender.offer(RECEIVER, GROUP, pair.now_ms);
  await pair.run(() => pair.installed.length > 1);
  t.is(pair.installed[1]?.instance, 200);
});

test('a stalled transfer keeps its checkpoint although a newer one exists', async (t) => {
  const pair = await Pair.start(t);
  pair.sender.offer(RECEIVER, GROUP, pair.now_ms);
  await pair.run(() => pair.sent[0]?.message.type === 'snapshot_part');
  await pair.checkpoint(200);
  pair.now_ms += 5_000;
  pair.sent.length = 0;
  pair.sender.offer(RECEIVER, GROUP, pair.now_ms);
  like(t, await pair.next(), { type: 'snapshot_offer', head: { instance: 100 } });
});

test("starts over with a newer checkpoint after the sender's stream timed out", async (t) => {
  const pair = await Pair.start(t);
  pair.sender.offer(RECEIVER, GROUP, 0);
  await receiveParts(pair, 2);
  pair.sent.splice(0);
  pair.now_ms += RECEIVING.retry_ms;
  pair.receiver.tick(pair.now_ms);
  pair.sender.tick(SENDING.idle_timeout_ms);
  t.is(pair.sender.streams, 0);
  await pair.checkpoint(200, PART_BYTES);
  t.is(pair.logs[0].bounds(shadowGroupOf(GROUP))?.first, pair.store.record(GROUP)?.first_chunk);
  await pair.finish();
  t.deepEqual(
    pair.installed.map(({ instance }) => instance),
    [200],
  );
});

test('limits the bytes sent per second', async (t) => {
  const pair = await Pair.start(t, { bytes_per_s: PART_BYTES });
  pair.sender.offer(RECEIVER, GROUP, 0);
  await receiveParts(pair, 1);
  pair.deliver(await pair.next());
  for (; pair.now_ms < 999; pair.now_ms += 111) pair.sender.tick(pair.now_ms);
  t.is(pair.sent.length, 0, 'the second part waits for the rate limit');
  pair.now_ms = 1_000;
  pair.sender.tick(pair.now_ms);
  like(t, await pair.next(), { type: 'snapshot_part', offset: PART_BYTES });
});

test('abandons a download that times out or becomes obsolete', async (t) => {
  const pair = await Pair.start(t);
  for (const end of ['idle', 'applied']) {
    pair.sender.offer(RECEIVER, GROUP, 0);
    await receiveParts(pair, 1);
    pair.sent.splice(0);
    if (end === 'idle') pair.now_ms += RECEIVING.idle_timeout_ms;
    else pair.applied = 100;
    pair.receiver.tick(pair.now_ms);
    t.is(pair.receiver.progress(GROUP), null, end);
  }
  pair.sender.offer(RECEIVER, GROUP, pair.now_ms);
  pair.deliver(await pair.next());
  t.is(pair.sent.length, 0, 'an offer of an applied instance is ignored');
});

test('discards a checkpoint if the group catches up just before the install', async (t) => {
  const pair = await Pair.start(t);
  pair.sender.offer(RECEIVER, GROUP, 0);
  await receiveParts(pair, 3);
  pair.deliver(await pair.next());
  const part = await pair.next();
  pair.deliver(part);
  pair.applied = 100;
  await until('the transfer has ended', () => pair.receiver.progress(GROUP) === null);
  t.is(pair.receiver_store.record(GROUP), null);
  t.is(pair.installed.length, 0);
});

test('writes nothing until the group is suspended', async (t) => {
  const pair = await Pair.start(t);
  let suspend: () => void = () => undefined;
  pair.suspension = new Promise((resolve) => {
    suspend = resolve;
  });
  pair.sender.offer(RECEIVER, GROUP, 0);
  await receiveParts(pair, 3);
  pair.deliver(await pair.next());
  pair.deliver(await pair.next());
  await append(pair.logs[1], { kind: RecordKind.state, group: GROUP, instance: 9, body: [Buffer.from('later')] });
  t.is(pair.logs[1].bounds(shadowGroupOf(GROUP)), null);
  suspend();
  await pair.finish();
  t.not(pair.logs[1].bounds(shadowGroupOf(GROUP)), null);
});

test("ignores another peer's offer while a download makes progress", async (t) => {
  const pair = await Pair.start(t);
  pair.sender.offer(RECEIVER, GROUP, 0);
  await receiveParts(pair, 1);
  const { record } = (await pair.store.read(GROUP)) ?? {};
  if (record === undefined) throw new Error('the sender has no checkpoint');
  pair.receiver.onOffer(2, GROUP, { ...record, instance: 500 }, 0);
  t.is(pair.receiver.progress(GROUP)?.received_bytes, PART_BYTES);
  await pair.finish();
  t.is(pair.installed[0]?.instance, 100);
});

test("replaces a stalled download with another peer's offer", async (t) => {
  const pair = await Pair.start(t);
  pair.sender.offer(RECEIVER, GROUP, 0);
  await receiveParts(pair, 1);
  const { record } = (await pair.store.read(GROUP)) ?? {};
  if (record === undefined) throw new Error('the sender has no checkpoint');
  const head = { ...record, instance: 500 };
  pair.receiver.onOffer(2, GROUP, head, RECEIVING.stall_timeout_ms - 1);
  like(t, pair.receiver.progress(GROUP), { instance: 100, from: SENDER });
  pair.receiver.onOffer(2, GROUP, head, RECEIVING.stall_timeout_ms);
  like(t, pair.receiver.progress(GROUP), { instance: 500, from: 2, received_bytes: 0 });
});

test('limits the number of concurrent downloads', async (t) => {
  const pair = await Pair.start(t);
  const { record } = (await pair.store.read(GROUP)) ?? {};
  if (record === undefined) throw new Error('the sender has no checkpoint');
  const groups = Array.from({ length: DOWNLOADS_MAX + 1 }, (_, group) => group);
  for (const group of groups) pair.receiver.onOffer(SENDER, group, record, 0);
  t.deepEqual(
    groups.filter((group) => pair.receiver.progress(group) === null),
    [DOWNLOADS_MAX],
  );
});

test('a repeated offer causes no duplicate request', async (t) => {
  const pair = await Pair.start(t);
  pair.sender.offer(RECEIVER, GROUP, 0);
  pair.deliver(await pair.next());
  t.is((await pair.next()).type, 'snapshot_fetch');
  pair.sender.offer(RECEIVER, GROUP, 0);
  pair.deliver(await pair.next());
  t.is(pair.sent.length, 0);
});

test('discards a checkpoint that does not match its offer', async (t) => {
  const pair = await Pair.start(t);
  pair.sender.offer(RECEIVER, GROUP, 0);
  const offer = await pair.next();
  if (offer.type !== 'snapshot_offer') throw new Error(offer.type);
  pair.deliver({ ...offer, head: { ...offer.head, state_checksum: 0 } });
  await pair.run(() => pair.warnings.length > 0);
  t.regex(pair.warnings.join(), /does not match its offer/);
  t.is(pair.receiver.progress(GROUP), null);
  t.is(await pair.receiver_store.read(GROUP), null);
  t.deepEqual([pair.installed, pair.failures], [[], []]);
});

test('retries the install on a full disk, and reports a failed disk as fatal', async (t) => {
  const pair = await Pair.start(t);
  pair.refusal = new PhxError('LOG_FULL', 'the disk is full', { retryable: true });
  pair.sender.offer(RECEIVER, GROUP, 0);
  await pair.run(() => {
    const progress = pair.receiver.progress(GROUP);
    return progress !== null && progress.received_bytes === progress.total_bytes;
  });
  await until(
    'ten timeouts have passed',
    () => {
      pair.now_ms += RECEIVING.idle_timeout_ms;
      pair.receiver.tick(pair.now_ms);
      return pair.now_ms > 10 * RECEIVING.idle_timeout_ms;
    },
    SHORT_POLL_MS,
  );
  t.not(pair.receiver.progress(GROUP), null, 'the complete download is kept');
  t.true(pair.disk_full_count > 0, 'the group is resumed while the disk is full');
  pair.refusal = null;
  await untilFound('the checkpoint is installed', () => {
    pair.now_ms += RECEIVING.retry_ms;
    pair.receiver.tick(pair.now_ms);
    return pair.installed[0];
  });
  const record = pair.store.record(GROUP);
  t.true(record !== null && pair.installed.every((each) => sameCheckpoint(each, record)));

  const other = await Pair.start(t);
  other.refusal = new PhxError('LOG_POISONED', 'the disk is gone');
  other.sender.offer(RECEIVER, GROUP, 0);
  await other.run(() => other.failures.length > 0);
  like(t, other.failures[0], { code: 'LOG_POISONED' });
  t.is(other.installed.length, 0);
});

test('a sender reports a damaged local checkpoint and sends no part of it', async (t) => {
  const pair = await Pair.start(t);
  pair.sender.offer(RECEIVER, GROUP, 0);
  pair.deliver(await pair.next());
  pair.logs[0].truncate(shadowGroupOf(GROUP), Number.MAX_SAFE_INTEGER);
  pair.deliver(await pair.next());
  like(t, await untilFound('the failure is reported', () => pair.failures[0]), { code: 'LOG_CORRUPT' });
  t.is(pair.sender.streams, 0);
  t.is(pair.sent.length, 0);
});

test('ignores a part of another checkpoint', async (t) => {
  const pair = await Pair.start(t);
  pair.sender.offer(RECEIVER, GROUP, pair.now_ms);
  pair.deliver(await pair.next());
  pair.deliver(await pair.next());
  const part = await pair.next();
  if (part.type === 'snapshot_part') pair.deliver({ ...part, id: { ...part.id, instance: 99 } });
  t.is(pair.receiver.progress(GROUP)?.received_bytes, 0);
});

test('drops a newer checkpoint if the install of an older one cannot be cancelled', async (t) => {
  const pair = await Pair.start(t);
  pair.suspension = new Promise(() => undefined);
  for (const instance of [101, 200]) {
    await pair.checkpoint(instance, 10);
    pair.sender = pair.newSender(SENDING);
    pair.sender.offer(RECEIVER, GROUP, pair.now_ms);
    for (const _ of ['offer', 'request', 'part']) pair.deliver(await pair.next());
    if (instance === 101) await pair.next();
  }
  t.is(pair.receiver.progress(GROUP)?.instance, 101);
});

test('a sender does not report a read that fails after its stream has ended', async (t) => {
  const pair = await Pair.start(t);
  pair.sender.offer(RECEIVER, GROUP, 0);
  pair.deliver(await pair.next());
  const fetch = await pair.next();
  // Once the stream has unpinned its checkpoint, the log may truncate it.
  pair.store.readAt = () => Promise.reject(new PhxError('LOG_CORRUPT', 'a chunk is missing'));
  pair.deliver(fetch);
  pair.sender.close();
  await nextTurn();
  t.deepEqual(pair.failures, []);
});
