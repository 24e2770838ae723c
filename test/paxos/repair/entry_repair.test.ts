/**
 * Tests how a replica handles damaged log records at startup. A gap is a range of damaged entries that are known to be
 * chosen, so peers can supply them; the Paxos group is suspended until they do. Damage to a record that may have held a
 * vote (a promise, or an accepted value not known to be chosen) cannot be repaired that way.
 */
import test, { type ExecutionContext } from 'ava';
import { PhxError } from '../../../src/ts/errors.js';
import { DEFAULT_CHECKPOINT_OPTIONS } from '../../../src/ts/paxos/checkpoint/checkpointer.js';
import { encodeConfigurations } from '../../../src/ts/paxos/checkpoint/members_format.js';
import { CheckpointStore } from '../../../src/ts/paxos/checkpoint/store.js';
import { ballotFrom, NO_BALLOT } from '../../../src/ts/paxos/core/ballot.js';
import { DEFAULT_CORE_OPTIONS, type LogWrite } from '../../../src/ts/paxos/core/types.js';
import { membersValue } from '../../../src/ts/paxos/core/value.js';
import { LocalGroups, type LocalGroupsOptions } from '../../../src/ts/paxos/driver/recovery.js';
import { DamagedEntries } from '../../../src/ts/paxos/repair/entry_repair.js';
import { type Gap, recordOf, restoreBelowGap } from '../../../src/ts/paxos/storage/records.js';
import { StoreStateMachine } from '../../../src/ts/store/host/state/state_machine.js';
import type { LogEngine } from '../../../src/ts/wal/engine.js';
import { like } from '../../support/like.js';
import { append, folderInMemory, open } from '../../wal/fixture.js';
import { INITIAL_CONFIGURATION } from '../bootstrap/initial_state.js';
import { fakeLog } from '../storage/fake_log.js';

const GROUP = 3;
const REPLICAS = 3;

function entry(instance: number, chosen_through: number): LogWrite & { type: 'entry' } {
  return { type: 'entry', instance, ballot: ballotFrom(257), chosen_through, value: Buffer.from(`value ${instance}`) };
}

/** A log with entries 1 to `through`, each recording its predecessor as chosen. `instances` are unreadable. */
async function damagedLog(t: ExecutionContext, through: number, instances: readonly number[]): Promise<LogEngine> {
  const log = await open(t, 'portable', folderInMemory(t));
  for (let instance = 1; instance <= through; instance += 1) {
    await append(log, recordOf(GROUP, entry(instance, instance - 1)));
  }
  return damaged(log, instances);
}

/** Wraps a log so that `instances` are unreadable until they are written again. */
function damaged(log: LogEngine, instances: readonly number[]): LogEngine {
  const unreadable = new Set(instances);
  const corrupt = instances.map((instance) => ({ segment: 1, offset: 64, group: GROUP, instance }));
  const throwIfDamaged = (from: number, through: number): void => {
    for (const instance of unreadable) {
      if (from <= instance && instance <= through) fakeFailure();
    }
  };
  return Object.create(log, {
    recovery: { value: { ...log.recovery, corrupt } },
    append: {
      value: (...[records, done]: Parameters<LogEngine['append']>) => {
        for (const { instance } of records) unreadable.delete(instance);
        log.append(records, done);
      },
    },
    read: {
      value: async (group: number, instance: number) => {
        throwIfDamaged(instance, instance);
        return log.read(group, instance);
      },
    },
    readRange: {
      value: async (...[group, from, last, bytes_max]: Parameters<LogEngine['readRange']>) => {
        throwIfDamaged(from, last);
        return log.readRange(group, from, last, bytes_max);
      },
    },
  });
}

function fakeFailure(): never {
  throw new PhxError('LOG_CORRUPT', 'damaged');
}

function gapIn(log: LogEngine, replicas = REPLICAS): Promise<Gap | null> {
  return new DamagedEntries(log, new CheckpointStore(log), replicas).gap(GROUP);
}

test('reports damaged chosen entries as gaps, one range at a time', async (t) => {
  const log = await damagedLog(t, 40, [22, 20, 21, 30]);
  const entries = new DamagedEntries(log, new CheckpointStore(log), REPLICAS);
  t.deepEqual(await entries.gap(GROUP), { from: 20, through: 22 });
  for (const instance of [20, 21]) await append(log, recordOf(GROUP, entry(instance, 22)));
  t.deepEqual(await entries.gap(GROUP), { from: 22, through: 22 });
  await append(log, recordOf(GROUP, entry(22, 22)));
  t.deepEqual(await entries.gap(GROUP), { from: 30, through: 30 });
  await append(log, recordOf(GROUP, entry(30, 30)));
  t.is(await entries.gap(GROUP), null);
  t.is(await entries.gap(GROUP + 1), null);
});

test('a replica with a damaged chosen entry starts, and suspends only that group', async (t) => {
  const { suspended, chosen_through } = await LocalGroups.read({
    log: await damagedLog(t, 40, [30]),
    groups: GROUP + 1,
    initial_members: INITIAL_CONFIGURATION,
    stateMachine: new StoreStateMachine(GROUP + 1),
    core: DEFAULT_CORE_OPTIONS,
    checkpoints: DEFAULT_CHECKPOINT_OPTIONS,
    runtime: { seed: () => 1, monotonic_ms: () => 0 } as LocalGroupsOptions['runtime'],
  });
  t.deepEqual([...suspended], [[GROUP, { from: 30, through: 30 }]]);
  t.is(chosen_through[GROUP], 0, 'nothing is replayed before the repair');
});

test('finds the members added after the checkpoint in intact entries', async (t) => {
  const log = await open(t, 'portable', folderInMemory(t));
  for (let instance = 1; instance <= 40; instance += 1) {
    const members = INITIAL_CONFIGURATION.members.map((member) => (member.id === 2 ? { ...member, id: 18 } : member));
    const membership = { based_on: 0, next_id: 34, members };
    const value = instance === 25 ? membersValue(NO_BALLOT, membership) : Buffer.from(`value ${instance}`);
    await append(log, recordOf(GROUP, { ...entry(instance, instance - 1), value }));
  }
  const broken = damaged(log, [20]);
  const entries = new DamagedEntries(broken, new CheckpointStore(broken), REPLICAS);
  t.deepEqual(entries.members(GROUP), []);
  t.deepEqual(await entries.gap(GROUP), { from: 20, through: 20 });
  t.deepEqual(entries.members(GROUP), [1, 18, 3]);
});

test('a suspended group keeps its promise and starts at its checkpoint', async (t) => {
  const log = await damagedLog(t, 40, [30]);
  await append(log, recordOf(GROUP, { type: 'promise', ballot: ballotFrom(514) }));
  await append(log, recordOf(GROUP, { type: 'longest_grant', lease_ms: 300 }));
  const checkpoints = new CheckpointStore(log);
  const gap = { from: 30, through: 30 };
  const before = await restoreBelowGap(log, checkpoints, GROUP, INITIAL_CONFIGURATION, gap);
  like(t, before.core, { promised: 514, longest_grant_ms: 300, chosen_through: 0, entries: [], retained_from: 1 });
  await checkpoints.write(GROUP, {
    instance: 25,
    // `chain` is the running checksum of all applied values, which replicas compare to detect divergence.
    chain: 7,
    // `first_needed` is the oldest log entry that the state machine rereads after a restore.
    first_needed: 24,
    first_retained: 20,
    // `own_through` is the last instance that the replica applied itself, rather than received in a checkpoint.
    own_through: 25,
    configurations: encodeConfigurations([INITIAL_CONFIGURATION]),
    state: [Buffer.from('state')],
    retention: [],
  });
  const after = await restoreBelowGap(log, checkpoints, GROUP, INITIAL_CONFIGURATION, gap);
  t.deepEqual(after.gap, gap);
  like(t, after.core, {
    promised: 514,
    chosen_through: 25,
    chain: 7,
    entries: [],
    retained_from: 20,
  });
});

test('fetches a damaged entry that a checkpoint covers, and ignores one that it does not retain', async (t) => {
  const log = await damagedLog(t, 40, [17, 40]);
  await new CheckpointStore(log).write(GROUP, {
    instance: 40,
    chain: 0,
    first_needed: 30,
    first_retained: 20,
    own_through: 40,
    configurations: encodeConfigurations([INITIAL_CONFIGURATION]),
    state: [Buffer.from('state')],
    retention: [],
  });
  t.deepEqual(await gapIn(log), { from: 40, through: 40 });
});

function damagedSlot(damaged_slot: number): LogEngine['state'] {
  return (_group, slot) => (slot === damaged_slot ? fakeFailure() : null);
}

test('fails on damage to a record that may have held a vote', async (t) => {
  const vote = { code: 'LOG_CORRUPT', message: /may have held a vote/ } as const;
  // No later entry proves that the damaged one is chosen.
  await t.throwsAsync(gapIn(await damagedLog(t, 40, [40])), vote);
  await t.throwsAsync(gapIn(await damagedLog(t, 40, [20, 39, 40])), vote);
  t.deepEqual(await gapIn(await damagedLog(t, 40, [39])), { from: 39, through: 39 });
  // The log reports damage by a number, which is an entry's instance or a state record's slot. A low number could be
  // either, and is taken as a slot only if the state record in that slot is unreadable.
  await t.throwsAsync(gapIn(Object.create(await damagedLog(t, 40, [15]), { state: { value: damagedSlot(15) } })), vote);
  t.deepEqual(await gapIn(await damagedLog(t, 40, [15])), { from: 15, through: 15 });
  t.deepEqual(await gapIn(await damagedLog(t, 40, [16])), { from: 16, through: 16 });
  // A single replica has no peer to fetch from.
  await t.throwsAsync(gapIn(await damagedLog(t, 40, [20]), 1), vote);
});

test('fails on damage that cannot be attributed to an unreadable entry', async (t) => {
  for (const [group, instance] of [
    [null, null],
    [GROUP, null],
  ] as const) {
    const { log } = fakeLog({ corrupt: [{ segment: 1, offset: 64, group, instance }] });
    await t.throwsAsync(gapIn(log), { code: 'LOG_CORRUPT', message: /segment 1 offset 64 may have held a vote/ });
  }
  const { log } = fakeLog({ corrupt: [{ segment: 1, offset: 64, group: GROUP + 1, instance: null }] });
  t.is(await gapIn(log), null);
  const intact = await damagedLog(t, 40, []);
  const corrupt = [{ segment: 1, offset: 64, group: GROUP, instance: 20 }];
  const reported: LogEngine = Object.create(intact, { recovery: { value: { ...intact.recovery, corrupt } } });
  await t.throwsAsync(gapIn(reported), { code: 'LOG_CORRUPT', message: /may have held a vote/ });
});

test('a damaged group serves the chosen entries before its next damaged one', async (t) => {
  const log = await damagedLog(t, 40, [20, 30]);
  const entries = new DamagedEntries(log, new CheckpointStore(log), REPLICAS);
  await entries.gap(GROUP);
  const ends = await Promise.all([1, 20, 21, 31].map((from) => entries.servableThrough(GROUP, from)));
  t.deepEqual(ends, [19, 19, 29, 39]);
});

test('corrects only the entries of the gap that no peer has supplied', async (t) => {
  const log = await damagedLog(t, 40, [10, 20, 21, 30]);
  const corrected: unknown[] = [];
  const repair = { correctBody: async (record: object) => corrected.push(record) > 0 };
  const entries = new DamagedEntries(log, new CheckpointStore(log), REPLICAS, repair);
  t.false(await entries.correct(GROUP + 1, { from: 20, through: 21 }));
  t.true(await entries.correct(GROUP, { from: 20, through: 21 }));
  t.deepEqual(corrected, log.recovery.corrupt.slice(1, 3));
});
