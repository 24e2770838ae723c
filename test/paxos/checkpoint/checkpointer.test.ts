/**
 * Tests when the checkpointer writes a checkpoint, and how much of the log it truncates. `first_needed` is the oldest
 * entry that the state machine still needs. `first_retained` is the oldest entry that stays in the log, and may be
 * lower for the sake of lagging replicas.
 */
import test, { type ExecutionContext } from 'ava';
import { PhxError } from '../../../src/ts/errors.js';
import {
  Checkpointer,
  type CheckpointOptions,
  LARGE_STATE_BYTES,
  REPLAY_BYTES_MIN,
  REPLAY_COMMANDS_MIN,
  SMALL_STATE_BYTES,
} from '../../../src/ts/paxos/checkpoint/checkpointer.js';
import { CheckpointStore } from '../../../src/ts/paxos/checkpoint/store.js';
import type { StateMachine } from '../../../src/ts/paxos/replicated_log.js';
import type { LogEngine } from '../../../src/ts/wal/engine.js';
import { like } from '../../support/like.js';
import { append, entry, folderInMemory, open } from '../../wal/fixture.js';

const OPTIONS: CheckpointOptions = {
  instances_min: 10,
  bytes_min: 1_000,
  retained_instances_max: 0,
  retained_bytes_max: 2 ** 40,
};
const MIB = 1024 * 1024;

interface FakeGroup {
  applied_through: number;
  first_needed: number;
}

/** A checkpointer with a real log and two fake groups. */
class Rig {
  readonly groups: FakeGroup[] = [0, 1].map(() => ({ applied_through: 0, first_needed: 1 }));
  readonly log: LogEngine;
  readonly store: CheckpointStore;
  readonly checkpointer: Checkpointer;
  low_on_space = false;
  state_bytes = 0;
  /** The error that appends throw, if any. */
  refusal: PhxError | null = null;
  readonly suspended = new Set<number>();

  private constructor(log: LogEngine, options: Partial<CheckpointOptions>) {
    this.log = Object.create(log, {
      low_on_space: { get: () => this.low_on_space },
      append: {
        value: (...[records, done]: Parameters<LogEngine['append']>) => {
          if (this.refusal !== null) throw this.refusal;
          log.append(records, done);
        },
      },
    });
    this.store = new CheckpointStore(this.log);
    const machine: StateMachine = {
      apply: () => [],
      snapshot: (group) => [
        Buffer.from(`state of ${group} at ${this.at(group).applied_through}`),
        Buffer.alloc(this.state_bytes),
      ],
      retention: () => [],
      firstNeeded: (group) => this.at(group).first_needed,
      restore: () => undefined,
      reindex: () => undefined,
      restored: () => undefined,
    };
    this.checkpointer = new Checkpointer({
      log: this.log,
      store: this.store,
      stateMachine: machine,
      groups: 2,
      options: { ...OPTIONS, ...options },
      isSuspended: (group) => this.suspended.has(group),
      // `chain` is the running checksum of all applied values, which replicas compare to detect divergence.
      group: (group) => ({ applied_through: this.at(group).applied_through, chain: 9, configurations: [] }),
    });
  }

  static async start(t: ExecutionContext, options: Partial<CheckpointOptions> = {}): Promise<Rig> {
    return new Rig(await open(t, 'portable', folderInMemory(t), { segment_bytes: 4 * SMALL_STATE_BYTES }), options);
  }

  at(group: number): FakeGroup {
    const found = this.groups[group];
    if (found === undefined) throw new Error(`no group ${group}`);
    return found;
  }

  /** Applies the instances up to `through`, each with a value of `bytes` bytes. */
  async apply(group: number, through: number, bytes = 1, commands = 1): Promise<void> {
    const known = this.at(group);
    for (let instance = known.applied_through + 1; instance <= through; instance += 1) {
      await append(this.log, entry(group, instance, 'value'));
      this.checkpointer.applied(group, instance, bytes, commands);
    }
    known.applied_through = through;
  }
}

test('writes a checkpoint once enough instances are applied and first_needed has advanced', async (t) => {
  const rig = await Rig.start(t);
  await rig.apply(0, 9);
  rig.at(0).first_needed = 5;
  t.is(await rig.checkpointer.run(), 0, 'nine instances are below instances_min');
  await rig.apply(0, 12);
  t.is(await rig.checkpointer.run(), 1);
  // `own_through` is the last instance that the replica applied itself, rather than received in a checkpoint.
  like(t, rig.store.record(0), { instance: 12, first_needed: 5, first_retained: 5, own_through: 12, chain: 9 });
  t.deepEqual(rig.log.bounds(0), { first: 5, last: 12 });
  await rig.apply(0, 40);
  t.is(await rig.checkpointer.run(), 0, 'first_needed has not advanced');
  rig.at(0).first_needed = Number.POSITIVE_INFINITY;
  t.is(await rig.checkpointer.run(), 1);
  like(t, rig.store.record(0), { instance: 40, first_needed: 41 });
  t.is(rig.log.bounds(0), null);
  t.is(await rig.checkpointer.run(), 0, 'nothing was applied since');
});

test('writes no checkpoint of a suspended group', async (t) => {
  const rig = await Rig.start(t);
  await rig.apply(0, 12);
  rig.at(0).first_needed = 5;
  rig.suspended.add(0);
  t.is(await rig.checkpointer.run(), 0);
  rig.suspended.delete(0);
  t.is(await rig.checkpointer.run(), 1);
});

test('writes a checkpoint after few instances if they reach bytes_min', async (t) => {
  const rig = await Rig.start(t);
  rig.at(0).first_needed = 2;
  await rig.apply(0, 2, 499);
  t.is(await rig.checkpointer.run(), 0);
  await rig.apply(0, 3, 2);
  t.is(await rig.checkpointer.run(), 1);
  rig.at(0).first_needed = 3;
  await rig.apply(0, 4, 999);
  t.is(await rig.checkpointer.run(), 0, 'bytes count from the last checkpoint on');
});

test('retains up to retained_instances_max entries for lagging replicas', async (t) => {
  const rig = await Rig.start(t, { retained_instances_max: 8 });
  rig.at(0).first_needed = Number.POSITIVE_INFINITY;
  await rig.apply(0, 20);
  await rig.checkpointer.run();
  like(t, rig.store.record(0), { first_needed: 21, first_retained: 13 });
  t.deepEqual(rig.log.bounds(0), { first: 13, last: 20 });
});

test('retains about retained_bytes_max bytes for lagging replicas', async (t) => {
  const rig = await Rig.start(t, { retained_instances_max: 1_000, retained_bytes_max: 16 * MIB });
  rig.at(0).first_needed = Number.POSITIVE_INFINITY;
  await rig.apply(0, 12, MIB);
  await rig.checkpointer.run();
  like(t, rig.store.record(0), { first_needed: 13, first_retained: 1 });
  await rig.apply(0, 60, MIB);
  await rig.checkpointer.run();
  const held = 61 - (rig.store.record(0)?.first_retained ?? 0);
  t.true(held >= 16 && held <= 18, `${held} instances of a MiB`);
});

test('when disk space is low, checkpoints at once and retains nothing for lagging replicas', async (t) => {
  const rig = await Rig.start(t, { retained_instances_max: 1_000 });
  await rig.apply(0, 3);
  rig.at(0).first_needed = 3;
  t.is(await rig.checkpointer.run(), 0);
  rig.low_on_space = true;
  t.is(await rig.checkpointer.run(), 1);
  t.deepEqual(rig.log.bounds(0), { first: 3, last: 3 });
  await rig.apply(0, 4);
  rig.at(0).first_needed = 5;
  rig.refusal = new PhxError('LOG_FULL', 'the disk is full', { retryable: true });
  t.is(await rig.checkpointer.run(), 0, 'a full disk only postpones the checkpoint');
  rig.refusal = null;
  t.is(await rig.checkpointer.run(), 1);
});

test('when disk space is low, a large checkpoint waits for compact', async (t) => {
  const rig = await Rig.start(t);
  Object.assign(rig, { low_on_space: true, state_bytes: SMALL_STATE_BYTES });
  await rig.apply(0, 3);
  rig.at(0).first_needed = 2;
  t.is(await rig.checkpointer.run(), 0);
  rig.checkpointer.compact(0);
  t.is(await rig.checkpointer.run(), 1);
});

test('when disk space is low, a checkpoint above full_disk_bytes_max waits whatever it frees', async (t) => {
  const rig = await Rig.start(t, { instances_min: 1, full_disk_bytes_max: SMALL_STATE_BYTES });
  Object.assign(rig, { low_on_space: true, state_bytes: SMALL_STATE_BYTES });
  await rig.apply(0, 3);
  rig.at(0).first_needed = 4;
  t.is(await rig.checkpointer.run(), 0);
  rig.low_on_space = false;
  t.is(await rig.checkpointer.run(), 1);
});

test('a growing backlog gets checkpoints that free nothing, and they do not delay one that frees it', async (t) => {
  const rig = await Rig.start(t);
  await rig.apply(0, 3, REPLAY_BYTES_MIN / 4);
  t.is(await rig.checkpointer.run(), 0);
  await rig.apply(0, 4, REPLAY_BYTES_MIN / 4);
  t.is(await rig.checkpointer.run(), 1);
  like(t, rig.store.record(0), { instance: 4, first_needed: 1 });
  await rig.apply(0, 5);
  t.is(await rig.checkpointer.run(), 0);
  rig.at(0).first_needed = 6;
  t.is(await rig.checkpointer.run(), 1);
  t.is(rig.log.bounds(0), null);
});

test('the small commands of all groups together make a checkpoint due, in a group that has many of them', async (t) => {
  const rig = await Rig.start(t);
  await rig.apply(1, 1, 1, REPLAY_COMMANDS_MIN - 1);
  t.is(await rig.checkpointer.run(), 0);
  await rig.apply(0, 1);
  t.is(await rig.checkpointer.run(), 1);
  t.is(rig.store.record(0), null);
  await rig.apply(1, 2);
  t.is(await rig.checkpointer.run(), 0, 'the checkpoint has reset the count');
});

test('no number of commands rewrites a state that is much larger than their traffic', async (t) => {
  const rig = await Rig.start(t);
  rig.state_bytes = 40_000;
  await rig.apply(0, 1, 1, REPLAY_COMMANDS_MIN);
  t.is(await rig.checkpointer.run(), 1);
  await rig.apply(0, 2, 5_000, 100 * REPLAY_COMMANDS_MIN);
  t.is(await rig.checkpointer.run(), 0);
  await rig.apply(0, 3, 5_000);
  t.is(await rig.checkpointer.run(), 1);
});

/** Applies an instance of some size, needs no entry any more, and resolves to the first instance that stays. */
async function consume(rig: Rig, instance: number, bytes: number): Promise<number | undefined> {
  await rig.apply(0, instance, bytes);
  rig.at(0).first_needed = instance + 1;
  await rig.checkpointer.run();
  // The record states a large size, so that the test need not write it.
  Object.assign(rig.store.record(0) ?? {}, { state_bytes: LARGE_STATE_BYTES });
  return rig.store.record(0)?.first_retained;
}

test('a large state is written again only after traffic of a quarter of its size', async (t) => {
  const rig = await Rig.start(t);
  t.is(await consume(rig, 1, MIB), 2);
  t.is(await consume(rig, 2, LARGE_STATE_BYTES / 8), 2);
  t.is(await consume(rig, 3, LARGE_STATE_BYTES / 8), 4);
});

test('the entries of a large checkpoint stay while a peer downloads it, and for one more checkpoint', async (t) => {
  const rig = await Rig.start(t);
  await consume(rig, 1, LARGE_STATE_BYTES);
  const pin = rig.store.pin(0);
  for (const instance of [2, 3]) t.is(await consume(rig, instance, LARGE_STATE_BYTES), 2);
  pin?.release();
  t.is(await consume(rig, 4, LARGE_STATE_BYTES), 2);
  t.is(await consume(rig, 5, LARGE_STATE_BYTES), 6);
});

test('a state that is too large for a checkpoint keeps its log, and does not stop the replica', async (t) => {
  const rig = await Rig.start(t);
  rig.store.write = () => Promise.reject(new PhxError('SIZE_TOO_LARGE', 'the checkpoint exceeds the limit'));
  t.is(await consume(rig, 1, MIB), undefined);
});

test('compact makes one checkpoint of an idle group that retains nothing for lagging replicas', async (t) => {
  const rig = await Rig.start(t, { retained_instances_max: 1_000 });
  await rig.apply(0, 5);
  rig.at(0).first_needed = 4;
  rig.checkpointer.compact(0);
  rig.refusal = new PhxError('LOG_FULL', 'the disk is full', { retryable: true });
  t.is(await rig.checkpointer.run(), 0, 'a full disk only postpones the checkpoint');
  rig.refusal = null;
  t.is(await rig.checkpointer.run(), 1);
  t.deepEqual(rig.log.bounds(0), { first: 4, last: 5 });
  t.is(await rig.checkpointer.run(), 0);
  await rig.apply(0, 30);
  rig.at(0).first_needed = 25;
  t.is(await rig.checkpointer.run(), 1);
  like(t, rig.store.record(0), { first_needed: 25, first_retained: 4 });
});

test('a call of compact while a checkpoint is being written makes another one due', async (t) => {
  const rig = await Rig.start(t, { retained_instances_max: 1_000 });
  await rig.apply(0, 20);
  rig.at(0).first_needed = 10;
  const running = rig.checkpointer.run();
  rig.at(0).first_needed = 20;
  rig.checkpointer.compact(0);
  t.is(await running, 1);
  t.is(await rig.checkpointer.run(), 1);
  t.deepEqual(rig.log.bounds(0), { first: 20, last: 20 });
});

test('rejects when the log has failed', async (t) => {
  const rig = await Rig.start(t);
  await rig.apply(0, 30);
  rig.at(0).first_needed = 5;
  rig.refusal = new PhxError('LOG_POISONED', 'the disk is gone');
  await t.throwsAsync(rig.checkpointer.run(), { code: 'LOG_POISONED' });
});

test('one run checkpoints all groups that are due, and concurrent calls share that run', async (t) => {
  const rig = await Rig.start(t);
  for (const group of [0, 1]) {
    await rig.apply(group, 20);
    rig.at(group).first_needed = 10;
  }
  const both = [rig.checkpointer.run(), rig.checkpointer.run()];
  t.deepEqual(await Promise.all(both), [2, 2]);
  t.is(rig.store.record(1)?.instance, 20);
});

test('close lets the current checkpoint finish and starts no other', async (t) => {
  const rig = await Rig.start(t);
  for (const group of [0, 1]) {
    await rig.apply(group, 20);
    rig.at(group).first_needed = 10;
  }
  const run = rig.checkpointer.run();
  rig.checkpointer.close();
  t.is(await run, 1);
  t.is(rig.store.record(1), null);
  t.is(await rig.checkpointer.run(), 0);
});

test('a backup cannot capture a suspended group', async (t) => {
  const rig = await Rig.start(t);
  rig.suspended.add(0);
  t.is(rig.checkpointer.capture(0), null);
});
