/**
 * Tests how checkpoints are stored in the log. A checkpoint consists of a metadata record and of payload chunks, which
 * are entries of a separate log group (the shadow group). Pinning a checkpoint keeps its chunks from being truncated.
 */
import test from 'ava';
import { PhxError } from '../../../src/ts/errors.js';
import {
  CHECKPOINT_BYTES_MAX,
  CHUNK_BYTES,
  SLOT_CHECKPOINT,
  shadowGroupOf,
} from '../../../src/ts/paxos/checkpoint/format.js';
import { decodeConfigurations, encodeConfigurations } from '../../../src/ts/paxos/checkpoint/members_format.js';
import { CheckpointStore, type NewCheckpoint } from '../../../src/ts/paxos/checkpoint/store.js';
import { ballotFrom } from '../../../src/ts/paxos/core/ballot.js';
import { recordOf, restoreGroup } from '../../../src/ts/paxos/storage/records.js';
import { type LogEngine, RecordKind } from '../../../src/ts/wal/engine.js';
import type { LogFiles } from '../../../src/ts/wal/files.js';
import { openPortable } from '../../../src/ts/wal/portable.js';
import { CallbackWork } from '../../support/callback_work.js';
import { countSurvivors } from '../../support/collector.js';
import { append, entry, filesOf, folderInMemory, identity, open, putFiles, state } from '../../wal/fixture.js';
import { VolatileFiles } from '../../wal/volatile_files.js';
import { INITIAL_CONFIGURATION, INITIAL_GROUP_STATE } from '../bootstrap/initial_state.js';

const GROUP = 5;
const SHADOW = shadowGroupOf(GROUP);
/** Slot of an unrelated state record that the tests write after a checkpoint. */
const UNRELATED_SLOT = 9;
/** A segment holds little more than one chunk, so that a few checkpoints span many segments. */
const SEGMENT_BYTES = 2 * 1024 * 1024;

const states = new Map<string, Buffer>();

/** Returns state bytes that differ for each instance and offset. */
function stateOf(instance: number, bytes: number): Buffer {
  const key = `${instance} ${bytes}`;
  const filled = states.get(key) ?? Buffer.alloc(bytes);
  if (states.has(key)) return filled;
  states.set(key, filled);
  for (let at = 0; at + 4 <= bytes; at += 4) filled.writeUInt32LE((instance * 0x9e3779b1 + at) >>> 0, at);
  return filled;
}

function checkpoint(instance: number, bytes = 100, changes: Partial<NewCheckpoint> = {}): NewCheckpoint {
  return {
    instance,
    // `chain` is the running checksum of all applied values, which replicas compare to detect divergence.
    chain: instance * 7,
    // `first_needed` is the oldest log entry that the state machine rereads after a restore.
    first_needed: instance - 1,
    first_retained: instance - 2,
    // `own_through` is the last instance that the replica applied itself, rather than received in a checkpoint.
    own_through: instance,
    configurations: encodeConfigurations([INITIAL_CONFIGURATION]),
    state: [stateOf(instance, bytes)],
    retention: [Buffer.from(`retention ${instance}`)],
    ...changes,
  };
}

async function instancesOf(log: LogEngine, group: number): Promise<number[]> {
  const entries = await log.readRange(group, 0, Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);
  return entries.map(({ instance }) => instance);
}

test('reads a checkpoint back after the log is reopened', async (t) => {
  const folder = folderInMemory(t);
  const options = { segment_bytes: SEGMENT_BYTES };
  const log = await open(t, 'portable', folder, options);
  t.is(await new CheckpointStore(log).read(GROUP), null);
  for (const bytes of [0, 1, CHUNK_BYTES - 7, CHUNK_BYTES, 3 * CHUNK_BYTES + 17]) {
    const made = checkpoint(10 + bytes, bytes);
    const written = await new CheckpointStore(log).write(GROUP, made);
    const read = await new CheckpointStore(log).read(GROUP);
    t.deepEqual(read?.record, written);
    t.true(Buffer.from(read?.payload.state ?? []).equals(stateOf(10 + bytes, bytes)));
    t.deepEqual(decodeConfigurations(read?.payload.configurations ?? new Uint8Array()), [INITIAL_CONFIGURATION]);
    t.is(Buffer.from(read?.payload.retention ?? []).toString(), `retention ${10 + bytes}`);
  }
  const [last] = [new CheckpointStore(log).record(GROUP)];
  await log.close();
  const reopened = await open(t, 'portable', folder, options);
  const read = await new CheckpointStore(reopened).read(GROUP);
  t.deepEqual(read?.record, last);
  t.is(read?.record.chain, (10 + 3 * CHUNK_BYTES + 17) * 7);
});

test('a restored group does not keep the payload of its checkpoint in memory', async (t) => {
  const log = await open(t, 'portable', folderInMemory(t));
  const store = new CheckpointStore(log);
  await store.write(GROUP, checkpoint(5, 100, { first_needed: 6 }));
  const payloads: WeakRef<object>[] = [];
  const restored = await restoreGroup(log, store, GROUP, INITIAL_GROUP_STATE, {
    restore: ({ buffer }) => void payloads.push(new WeakRef(buffer)),
    reindex: () => t.fail(),
    restored: () => t.is(payloads.length, 1),
    apply: () => t.fail(),
  });
  t.is(await countSurvivors(payloads, 0), 0);
  t.deepEqual(restored.checkpoint?.configurations, [INITIAL_CONFIGURATION]);
});

test('an empty payload has no chunk', async (t) => {
  const log = await open(t, 'portable', folderInMemory(t));
  const store = new CheckpointStore(log);
  await store.write(GROUP, checkpoint(5, 0, { configurations: [], retention: [] }));
  t.is(log.bounds(SHADOW), null);
  t.is((await new CheckpointStore(log).read(GROUP))?.payload.state.length, 0);
});

test('truncates the replaced data once a checkpoint is durable, and never reuses chunk numbers', async (t) => {
  const log = await open(t, 'portable', folderInMemory(t), { segment_bytes: SEGMENT_BYTES });
  await append(log, ...Array.from({ length: 12 }, (_, i) => entry(GROUP, i + 1, 'value')));
  const store = new CheckpointStore(log);
  await store.write(GROUP, checkpoint(5, 2 * CHUNK_BYTES));
  t.deepEqual(await instancesOf(log, GROUP), [3, 4, 5, 6, 7, 8, 9, 10, 11, 12]);
  t.deepEqual(await instancesOf(log, SHADOW), [1, 2, 3]);
  await new CheckpointStore(log).write(GROUP, checkpoint(10, CHUNK_BYTES));
  t.deepEqual(await instancesOf(log, GROUP), [8, 9, 10, 11, 12]);
  t.deepEqual(await instancesOf(log, SHADOW), [4, 5]);
});

test('keeps the chunks of a pinned checkpoint while newer ones are written', async (t) => {
  const log = await open(t, 'portable', folderInMemory(t), { segment_bytes: SEGMENT_BYTES });
  const store = new CheckpointStore(log);
  t.is(store.pin(GROUP), null);
  await store.write(GROUP, checkpoint(5, 2 * CHUNK_BYTES));
  const pin = store.pin(GROUP);
  await store.write(GROUP, checkpoint(10));
  t.deepEqual(await instancesOf(log, SHADOW), [1, 2, 3, 4]);
  const newer = store.pin(GROUP);
  await store.write(GROUP, checkpoint(15));
  const record = pin?.record;
  if (record === undefined) throw new Error('the checkpoint was not pinned');
  const [part] = await store.readAt(GROUP, record, CHUNK_BYTES + 4, 12);
  const at = CHUNK_BYTES + 4 - record.configurations_bytes;
  t.deepEqual(Buffer.from(part ?? []), stateOf(5, 2 * CHUNK_BYTES).subarray(at, at + 12));
  pin?.release();
  t.deepEqual(await instancesOf(log, SHADOW), [4, 5]);
  newer?.release();
  newer?.release();
  t.deepEqual(await instancesOf(log, SHADOW), [5]);
});

test('rejects an oversized payload and keeps the previous checkpoint', async (t) => {
  const log = await open(t, 'portable', folderInMemory(t));
  const store = new CheckpointStore(log);
  await store.write(GROUP, checkpoint(5));
  const part = Buffer.alloc(CHUNK_BYTES);
  const parts = Array.from({ length: CHECKPOINT_BYTES_MAX / CHUNK_BYTES }, () => part);
  await t.throwsAsync(store.write(GROUP, checkpoint(10, 1, { state: parts })), { code: 'SIZE_TOO_LARGE' });
  t.is((await store.read(GROUP))?.record.instance, 5);
});

test('a rejected chunk leaves the previous checkpoint current, and the next one leaves no unfinished chunk', async (t) => {
  const log = await open(t, 'portable', folderInMemory(t), { segment_bytes: SEGMENT_BYTES });
  let appends_allowed = Number.POSITIVE_INFINITY;
  const refusing: LogEngine = Object.create(log, {
    append: {
      value: (...[records, done]: Parameters<LogEngine['append']>) => {
        appends_allowed -= 1;
        if (appends_allowed < 0) throw new PhxError('LOG_FULL', 'the disk is full', { retryable: true });
        log.append(records, done);
      },
    },
  });
  const store = new CheckpointStore(refusing);
  await store.write(GROUP, checkpoint(5));
  appends_allowed = 2;
  await t.throwsAsync(store.write(GROUP, checkpoint(10, 2 * CHUNK_BYTES)), { code: 'LOG_FULL' });
  t.is((await store.read(GROUP))?.record.instance, 5);
  appends_allowed = Number.POSITIVE_INFINITY;
  const { first_chunk } = await store.write(GROUP, checkpoint(10));
  t.is(first_chunk, 4);
  t.deepEqual(await instancesOf(log, SHADOW), [first_chunk]);
  t.is((await new CheckpointStore(log).read(GROUP))?.record.instance, 10);
  for (let attempts = 0; attempts < 3; attempts += 1) {
    appends_allowed = 2;
    const restarted = new CheckpointStore(refusing);
    await t.throwsAsync(restarted.write(GROUP, checkpoint(15, 2 * CHUNK_BYTES)), { code: 'LOG_FULL' });
  }
  t.deepEqual(await instancesOf(log, SHADOW), [4, 5, 6], 'repeated attempts take no further space');
});

test('appends nothing of a checkpoint for which the reserve has no space', async (t) => {
  const log = await open(t, 'portable', folderInMemory(t), { segment_bytes: SEGMENT_BYTES });
  const store = new CheckpointStore(Object.create(log, { reserve: { value: { reserveSpace: () => null } } }));
  await t.throwsAsync(store.write(GROUP, checkpoint(5, 2 * CHUNK_BYTES)), { code: 'LOG_FULL' });
  t.deepEqual(await instancesOf(log, SHADOW), []);
});

test('no event loop callback reads more than a few chunks of a large state', async (t) => {
  const log = await open(t, 'portable', folderInMemory(t), { segment_bytes: 4 * CHUNK_BYTES });
  const work = new CallbackWork();
  const part = Buffer.alloc(16 * CHUNK_BYTES);
  const slice = part.subarray.bind(part);
  // Both the checksums and the chunks take their bytes with `subarray`.
  part.subarray = (start, end) => {
    const bytes = slice(start, end);
    work.add(bytes.length);
    return bytes;
  };
  await new CheckpointStore(log).write(GROUP, checkpoint(5, 1, { state: [part] }));
  t.true(work.max_per_callback > 0 && work.max_per_callback <= 2 * CHUNK_BYTES, `${work.max_per_callback} bytes`);
});

test('a damaged chunk or record of the newest checkpoint is LOG_CORRUPT, never an older checkpoint', async (t) => {
  const folder = folderInMemory(t);
  const log = await open(t, 'portable', folder);
  await appendValues(log, 12);
  const store = new CheckpointStore(log);
  await store.write(GROUP, checkpoint(5, 1_000));
  await store.write(GROUP, checkpoint(10, 1_000));
  // Append a later record, so that the damage is not mistaken for a torn tail.
  await append(log, state(GROUP, UNRELATED_SLOT, 'later'));
  await log.close();
  const files = filesOf(folder);
  const segment = files.get('0000000001.seg');
  if (segment === undefined) throw new Error('the segment is missing');
  const slot = Buffer.from([RecordKind.state, 0, GROUP, 0, 0, 0, SLOT_CHECKPOINT]);
  const damage_sites: [number, RegExp][] = [
    [segment.indexOf(stateOf(10, 1_000)) + 500, /is damaged/],
    [segment.lastIndexOf(Buffer.from('retention 10')), /is damaged/],
    [segment.lastIndexOf(slot) + 60, /slot 2 is damaged/],
  ];
  for (const [at, message] of damage_sites) {
    t.true(at > 1_000);
    const damaged = Buffer.from(segment);
    damaged[at] = (damaged[at] ?? 0) ^ 1;
    putFiles(folder, new Map([...files, ['0000000001.seg', damaged]]));
    const reopened = await open(t, 'portable', folder);
    const nothing = {
      restore: () => t.fail(),
      reindex: () => t.fail(),
      restored: () => t.fail(),
      apply: () => t.fail(),
    };
    const restoring = restoreGroup(reopened, new CheckpointStore(reopened), GROUP, INITIAL_GROUP_STATE, nothing);
    t.regex((await t.throwsAsync(restoring, { code: 'LOG_CORRUPT' })).message, message);
    await reopened.close();
  }
});

/** Appends entries as the protocol does: each records its predecessor as chosen. */
async function appendValues(log: LogEngine, through: number): Promise<void> {
  const instances = Array.from({ length: through }, (_, i) => i + 1);
  const writes = instances.map((instance) =>
    recordOf(GROUP, {
      type: 'entry',
      instance,
      ballot: ballotFrom(257),
      chosen_through: instance - 1,
      value: Buffer.from(`value ${instance}`),
    }),
  );
  await append(log, ...writes);
}

const FOLDER = 'log';
/** State sizes by checkpoint instance: the first fits one chunk, and the second exceeds a segment. */
const STATE_BYTES: Readonly<Record<number, number>> = { 5: 17, 10: SEGMENT_BYTES + 17 };
/** A timer that never fires, so that the log makes no delayed writes to its marks file. */
const TIMER_THAT_NEVER_FIRES = () => () => undefined;

function openOn(files: LogFiles): Promise<LogEngine> {
  return openPortable(
    { folder: FOLDER, identity, segment_bytes: SEGMENT_BYTES },
    { files, later: TIMER_THAT_NEVER_FIRES },
  );
}

/** Returns a disk that lost power `power_for` file operations into writing a group's second checkpoint. */
async function crashedDisk(power_for: number): Promise<{ disk: VolatileFiles; finished: boolean }> {
  const disk = new VolatileFiles();
  const log = await openOn(disk);
  await appendValues(log, 12);
  const store = new CheckpointStore(log);
  await store.write(GROUP, checkpoint(5, STATE_BYTES[5]));
  // `settled` waits for the log's pending writes and background maintenance.
  await log.settled();
  disk.power_until = disk.calls + power_for;
  try {
    await store.write(GROUP, checkpoint(10, STATE_BYTES[10]));
    await log.settled();
    await append(log, state(GROUP, UNRELATED_SLOT, 'later'));
    await log.settled();
  } catch (error) {
    if (!(error instanceof PhxError)) throw error;
  }
  return { disk, finished: disk.calls < disk.power_until };
}

/**
 * Restores the group from a disk, and checks that its checkpoint is complete and that another checkpoint can be
 * written. Returns the checkpoint's instance, and the state machine calls that replayed the log.
 */
async function checkpointOn(disk: VolatileFiles): Promise<{ instance: number; replayed: string[] }> {
  const log = await openOn(disk);
  const store = new CheckpointStore(log);
  const replayed: string[] = [];
  let restored = Buffer.alloc(0);
  const { checkpoint: found, gap } = await restoreGroup(log, store, GROUP, INITIAL_GROUP_STATE, {
    restore: (bytes) => {
      restored = Buffer.from(bytes);
    },
    reindex: (instance, value) => void replayed.push(`reindex ${instance}: ${Buffer.from(value)}`),
    restored: () => void replayed.push('restored'),
    apply: (instance, value) => void replayed.push(`${instance}: ${Buffer.from(value)}`),
  });
  const instance = found?.record.instance ?? 0;
  const is_intact = restored.equals(stateOf(instance, STATE_BYTES[instance] ?? 0));
  if (!is_intact || gap !== null) throw new Error('the restored state does not match the checkpoint');
  await store.write(GROUP, checkpoint(11, 17));
  if ((await store.read(GROUP))?.record.instance !== 11) throw new Error('the next checkpoint is not there');
  await log.close();
  return { instance, replayed };
}

function expectedReplay(instance: number): string[] {
  return Array.from({ length: 13 - instance }, (_, i) => {
    const replayed = instance - 1 + i;
    return replayed <= instance ? `reindex ${replayed}: value ${replayed}` : `${replayed}: value ${replayed}`;
  }).toSpliced(2, 0, 'restored');
}

for (const [loss, kept] of [
  ['the process dies', 'written'],
  ['the power fails', 'synced'],
] as const) {
  test(`if ${loss} at any point of a checkpoint write, the old or the new checkpoint is intact`, async (t) => {
    const found: number[] = [];
    for (let power_for = 0; ; power_for += 1) {
      const { disk, finished } = await crashedDisk(power_for);
      const { instance, replayed } = await checkpointOn(disk.copy(kept));
      t.deepEqual(replayed, expectedReplay(instance));
      found.push(instance);
      if (finished) break;
    }
    t.true(found.length > 10, `${found.length} crash points`);
    t.is(found[0], 5);
    t.is(found.at(-1), 10);
    t.deepEqual(
      found,
      found.toSorted((a, b) => a - b),
      'once the new checkpoint survives a crash, it survives at all later crash points',
    );
  });
}

test('an older checkpoint does not replace a newer one', async (t) => {
  const store = new CheckpointStore(await open(t, 'portable', folderInMemory(t)));
  await store.write(GROUP, checkpoint(20));
  await store.write(GROUP, checkpoint(10));
  t.is(store.record(GROUP)?.instance, 20);
});

test('does not serve a chunk of the wrong length as a part of a checkpoint', async (t) => {
  const log = await open(t, 'portable', folderInMemory(t));
  const store = new CheckpointStore(log);
  const record = await store.write(GROUP, checkpoint(10));
  await append(log, { kind: RecordKind.entry, group: SHADOW, instance: record.first_chunk, body: [Buffer.of(1)] });
  await t.throwsAsync(store.readAt(GROUP, record, 0, CHUNK_BYTES), { code: 'LOG_CORRUPT' });
});

test('refuses a membership that is cut short, or that has fewer members than its count', (t) => {
  const bytes = Buffer.concat(encodeConfigurations([INITIAL_CONFIGURATION]));
  for (let length = 0; length < bytes.length; length += 1) {
    t.throws(() => decodeConfigurations(bytes.subarray(0, length)), { code: 'LOG_CORRUPT' }, `${length} bytes`);
  }
  bytes.writeUInt32LE(INITIAL_CONFIGURATION.members.length + 1);
  t.throws(() => decodeConfigurations(bytes), { code: 'LOG_CORRUPT' });
});
