/**
 * `RecordReplacer` repairs damaged log records while the replica runs. It replaces an entry with a peer's copy, and
 * rewrites the state records, such as the promised ballot, from memory.
 */
import test, { type ExecutionContext } from 'ava';
import { lineLogger } from '../../../src/ts/common/diagnostics/logger.js';
import { PhxError } from '../../../src/ts/errors.js';
import { DEFAULT_CHECKPOINT_OPTIONS } from '../../../src/ts/paxos/checkpoint/checkpointer.js';
import { shadowGroupOf } from '../../../src/ts/paxos/checkpoint/format.js';
import { ballotFrom } from '../../../src/ts/paxos/core/ballot.js';
import { replicaNumberOf } from '../../../src/ts/paxos/core/member_ids.js';
import { DEFAULT_CORE_OPTIONS } from '../../../src/ts/paxos/core/types.js';
import { noopValue } from '../../../src/ts/paxos/core/value.js';
import { LocalGroups } from '../../../src/ts/paxos/driver/recovery.js';
import { RecordReplacer, type RecordReplacerOptions } from '../../../src/ts/paxos/repair/record_replacer.js';
import { PROCESS_RUNTIME } from '../../../src/ts/paxos/runtime.js';
import { entryOf, MARK_LEARNED, promisedIn, recordOf } from '../../../src/ts/paxos/storage/records.js';
import { StoreStateMachine } from '../../../src/ts/store/host/state/state_machine.js';
import type { LogEngine } from '../../../src/ts/wal/engine.js';
import { LogRepair } from '../../../src/ts/wal/repair/log_repair.js';
import type { Replacement } from '../../../src/ts/wal/repair/scrubber.js';
import { like } from '../../support/like.js';
import { append, type EngineName, engines, folderInMemory, identity, open } from '../../wal/fixture.js';
import { INITIAL_CONFIGURATION } from '../bootstrap/initial_state.js';

const [OLD, PROMISED, NEWER] = [ballotFrom(257), ballotFrom(513), ballotFrom(769)];
const VALUE = noopValue(OLD);

const failAsDamaged = () => Promise.reject(new PhxError('LOG_CORRUPT', 'damaged'));
const FULL = new PhxError('LOG_FULL', 'the disk is full', { retryable: true });

/**
 * Creates a replacer for a log in which instances 1 and 2 are applied, and instance 3 is only accepted. All three
 * entries are unreadable. The peers hold copies with an older ballot than this replica has promised.
 */
async function replacerOf(t: ExecutionContext, engine: EngineName, changes: Partial<RecordReplacerOptions> = {}) {
  const folder = folderInMemory(t);
  const log = await open(t, engine, folder);
  const entries = [1, 2, 3].map((instance) =>
    recordOf(0, { type: 'entry', instance, ballot: PROMISED, chosen_through: instance - 1, value: VALUE }),
  );
  await append(log, recordOf(0, { type: 'promise', ballot: PROMISED }), ...entries);
  const restored = await LocalGroups.read({
    log,
    groups: 1,
    initial_members: INITIAL_CONFIGURATION,
    stateMachine: new StoreStateMachine(1),
    core: DEFAULT_CORE_OPTIONS,
    checkpoints: DEFAULT_CHECKPOINT_OPTIONS,
    runtime: PROCESS_RUNTIME,
  });
  /** The methods that the replacer gets instead of the log's own. */
  const faults: Partial<LogEngine> = { read: failAsDamaged };
  const damaged = new Proxy(log, {
    get: (target, name) => {
      if (name in faults) return Reflect.get(faults, name);
      const member: unknown = Reflect.get(target, name);
      return typeof member === 'function' ? member.bind(target) : member;
    },
  });
  const replacer: RecordReplacer = new RecordReplacer({
    log: damaged,
    repair: new LogRepair({ folder, identity, logger: lineLogger((_level, line) => t.log(line)) }),
    restored,
    replica: 1,
    send: (to, group, message) => {
      if (message.type === 'fetch')
        replacer.onLearn(group, to, [{ instance: message.from, ballot: OLD, value: VALUE }]);
    },
    checkpoint: () => restored.checkpointer.run(),
    after: PROCESS_RUNTIME.after,
    isConnected: () => true,
    setAbstaining: () => t.fail('the replica abstains'),
    ...changes,
  });
  return { log, replacer, restored, faults };
}

for (const engine of engines) {
  test(`${engine}: replaces only an applied entry, and stores the peer's copy under the promised ballot`, async (t) => {
    const { log, replacer } = await replacerOf(t, engine);
    t.is(await replacer.replaceEntry(0, 3), 'postponed');
    t.is(await replacer.replaceEntry(0, 2), 'replaced');
    t.is(log.stats().appended_records, 5);
    like(t, entryOf(2, (await log.read(0, 2)) ?? Buffer.alloc(0)), { ballot: PROMISED, chosen_through: 1 });
  });

  test(`${engine}: rewriting the state records does not overwrite a promise that is appended meanwhile`, async (t) => {
    const { log, replacer } = await replacerOf(t, engine);
    const rewritten = replacer.rewriteStates();
    await append(log, recordOf(0, { type: 'promise', ballot: NEWER }));
    t.true(await rewritten);
    t.is(promisedIn(log, 0), NEWER);
    t.is(log.stats().appended_states, 3);
  });

  test(`${engine}: rewriting the state records keeps an earlier promise that is not durable yet`, async (t) => {
    const { log, replacer } = await replacerOf(t, engine);
    const promised = append(log, recordOf(0, { type: 'promise', ballot: NEWER }));
    t.true(await replacer.rewriteStates());
    await promised;
    t.is(promisedIn(log, 0), NEWER);
  });
}

test('an entry that no peer sends is unavailable, or postponed while a peer is disconnected', async (t) => {
  const silent: Partial<RecordReplacerOptions> = {
    send: () => undefined,
    after: (_delay_ms, run) => PROCESS_RUNTIME.after(0, run),
  };
  const all = await replacerOf(t, 'portable', silent);
  t.is(await all.replacer.replaceEntry(0, 2), 'unavailable');
  const some = await replacerOf(t, 'portable', { isConnected: (replica) => replica !== 3, ...silent });
  t.is(await some.replacer.replaceEntry(0, 2), 'postponed');
});

test('abstains while a majority of the members lacks the entries, until the last search ends', async (t) => {
  const changes: boolean[] = [];
  let lacking = [2];
  const { replacer } = await replacerOf(t, 'portable', {
    send: (to, group) => {
      if (lacking.includes(replicaNumberOf(to))) replacer.onLearn(group, to, []);
    },
    after: (_delay_ms, run) => PROCESS_RUNTIME.after(0, run),
    setAbstaining: (_group, is_abstaining) => changes.push(is_abstaining),
  });
  t.is(await replacer.replaceEntry(0, 2), 'unavailable');
  t.deepEqual(changes, [], 'one peer cannot elect a leader');
  lacking = [2, 3];
  await Promise.all([replacer.replaceEntry(0, 1), replacer.replaceEntry(0, 2)]);
  t.deepEqual(changes, [true, true, false]);
});

test('does not replace an entry that can be read again', async (t) => {
  const { replacer, faults } = await replacerOf(t, 'portable');
  faults.read = async () => VALUE;
  t.is(await replacer.replaceEntry(0, 2), 'readable');
});

test('has no source for an entry of a group that the replica does not run', async (t) => {
  const { replacer } = await replacerOf(t, 'portable');
  t.is(await replacer.replaceEntry(7, 1), 'unavailable');
});

test("does not take another group's entry for the damaged one", async (t) => {
  const { replacer } = await replacerOf(t, 'portable', {
    send: (to) => replacer.onLearn(1, to, [{ instance: 2, ballot: OLD, value: VALUE }]),
    after: (_delay_ms, run) => PROCESS_RUNTIME.after(0, run),
  });
  t.is(await replacer.replaceEntry(0, 2), 'unavailable');
});

type World = Awaited<ReturnType<typeof replacerOf>>;

const DURING_THE_FETCH: [event: string, result: Replacement, happen: (world: World) => unknown][] = [
  ['the log is truncated', 'readable', ({ faults }) => Object.assign(faults, { has: () => false })],
  ['its group is suspended', 'postponed', ({ restored }) => restored.suspended.set(0, null)],
  ['the replica is closed', 'postponed', ({ replacer }) => queueMicrotask(() => replacer.close())],
  [
    'the disk fills up',
    'postponed',
    ({ faults }) => {
      faults.append = (_records, done) => done(FULL);
    },
  ],
];

for (const [event, result, happen] of DURING_THE_FETCH) {
  test(`appends no copy of an entry if ${event} during the fetch`, async (t) => {
    const world: World = await replacerOf(t, 'portable', {
      send: (to) => {
        happen(world);
        world.replacer.onLearn(0, to, [{ instance: 2, ballot: OLD, value: VALUE }]);
      },
    });
    t.is(await world.replacer.replaceEntry(0, 2), result);
    t.is(world.log.stats().appended_records, 4);
  });
}

test('postpones an entry while 64 others are being replaced', async (t) => {
  const { replacer, faults } = await replacerOf(t, 'portable');
  faults.read = async () => VALUE;
  const results = await Promise.all(Array.from({ length: 65 }, (_, at) => replacer.replaceEntry(0, at + 1)));
  t.deepEqual(results.slice(-2), ['readable', 'postponed']);
});

test('a repair of all entries fails at one that cannot be replaced yet', async (t) => {
  const { replacer, faults } = await replacerOf(t, 'portable');
  faults.readRange = failAsDamaged;
  t.false(await replacer.replaceEntries(async () => undefined));
});

test('rewriting the state records fails on a full disk', async (t) => {
  const { replacer, faults } = await replacerOf(t, 'portable');
  faults.append = (records, done) => done(records.length > 0 ? FULL : null);
  t.false(await replacer.rewriteStates());
});

test('does not rewrite the state records unless the earlier appends are durable', async (t) => {
  const { replacer, faults } = await replacerOf(t, 'portable');
  faults.append = (records, done) => done(records.length === 0 ? FULL : null);
  t.false(await replacer.rewriteStates());
});

/** Like `replacerOf`, with a checkpoint of the applied instances. */
async function withCheckpoint(t: ExecutionContext, changes?: Partial<RecordReplacerOptions>) {
  const world = await replacerOf(t, 'portable', changes);
  const { checkpointer, checkpoints } = world.restored;
  checkpointer.force(0);
  await checkpointer.run();
  const chunk = checkpoints.record(0)?.first_chunk ?? 0;
  return { ...world, replaceChunk: () => world.replacer.replaceEntry(shadowGroupOf(0), chunk) };
}

test('a new checkpoint replaces a damaged one, once', async (t) => {
  const { replaceChunk } = await withCheckpoint(t);
  t.deepEqual([await replaceChunk(), await replaceChunk()], ['replaced', 'readable']);
});

test('a damaged checkpoint is postponed if no new one is written', async (t) => {
  const { replaceChunk } = await withCheckpoint(t, { checkpoint: async () => undefined });
  t.is(await replaceChunk(), 'postponed');
});

test('the copy of an entry that a checkpoint covers is marked as chosen, and is no vote', async (t) => {
  const { log, replacer } = await withCheckpoint(t);
  t.is(await replacer.replaceEntry(0, 2), 'replaced');
  like(t, entryOf(2, (await log.read(0, 2)) ?? Buffer.alloc(0)), { ballot: OLD, chosen_through: 2 + MARK_LEARNED });
});
