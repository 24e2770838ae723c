/** The decisions of the catalog's master about the recorded moves: whose turn it is, and what follows each answer. */
import test from 'ava';
import { QueueError } from '../../../../../src/ts/protocol/queues/errors.js';
import { EntryState } from '../../../../../src/ts/protocol/queues/methods.js';
import { like } from '../../../../support/like.js';
import { trackTimers } from '../subscriptions/fixture.js';
import { EPOCH, failure, ScriptedDriver, type ScriptedMove, silence, TURN_MS } from './scripted_driver.js';

const FROZEN = { state: 'frozen', epoch: EPOCH };

/** A move whose source is frozen for it, and whose uploads fail at once. */
function failingWhileFrozen(state_bytes = 0) {
  const world = new ScriptedDriver();
  const move = Object.assign(world.add(), { upload: failure(), upload_ms: 1 });
  move.source = { ...FROZEN, size: { state_bytes } };
  return { world, move };
}

test('a store takes part in one copy at a time, as the source or as the target', async (t) => {
  const world = new ScriptedDriver();
  const moves = [world.add(1, 2), world.add(1, 3), world.add(4, 2), world.add(5, 6)];
  await world.run(1_000);
  t.deepEqual(
    moves.map(({ has_begun }) => has_begun),
    [true, false, false, true],
  );
});

test('a move that does not advance keeps its turn while its steps succeed', async (t) => {
  const world = new ScriptedDriver();
  const [, waiting] = [world.add(), world.add()];
  await world.run(6_000);
  t.false(waiting.has_begun);
});

test('a failing move keeps its turn for five seconds', async (t) => {
  const world = new ScriptedDriver();
  const [failing, waiting] = [world.add(), world.add()];
  failing.upload = failure();
  await world.run(4_800);
  t.false(waiting.has_begun);
  await world.run(400);
  t.true(waiting.has_begun);
});

for (const copy of ['source', 'target'] as const) {
  test(`a move does not pass a stuck one whose ${copy} it needs too, if that store is silent`, async (t) => {
    const world = new ScriptedDriver();
    const [stuck, waiting] = [world.add(), world.add()];
    stuck[copy] = silence();
    await world.run(6_000);
    t.false(waiting.has_begun);
  });
}

test('a move that waits for a store which answers again reserves its other store', async (t) => {
  const world = new ScriptedDriver();
  const recovering = Object.assign(world.add(1, 2), { target: silence() } as Partial<ScriptedMove>);
  await world.run(10);
  recovering.target = { state: 'arriving' };
  await world.run(1_000);
  const [, later] = [world.add(2, 3), world.add(3, 4)];
  await world.run(10);
  t.false(later.has_begun);
});

test('a move that has switched leaves its stores to the next one, although it cannot end', async (t) => {
  const world = new ScriptedDriver();
  world.add(1, 2, { phase: 'switched' }).target = failure();
  await world.run(10);
  const next = world.add();
  await world.run(10);
  t.true(next.has_begun);
});

test('the next move begins as soon as one has ended', async (t) => {
  const world = new ScriptedDriver();
  const [first, next] = [world.add(), world.add()];
  Object.assign(first, { upload: { state: 'complete' }, upload_ms: 1 });
  await world.run(10);
  t.is(world.recordOf(first), undefined);
  t.true(next.has_begun);
});

const DOOMED: Record<string, (world: ScriptedDriver) => ScriptedMove> = {
  'has been cancelled': (world) => world.add(1, 2, { phase: 'cancelling' }),
  'has been ended by force': (world) => world.add(1, 2, { is_forced: true }),
  'belongs to a queue that is being deleted'(world) {
    const move = world.add();
    move.entry.state = EntryState.DELETING;
    return move;
  },
};

for (const [name, add] of Object.entries(DOOMED)) {
  test(`a move that ${name} ends without waiting for its turn`, async (t) => {
    const world = new ScriptedDriver();
    world.add();
    const doomed = add(world);
    await world.run(10);
    t.is(world.recordOf(doomed), undefined);
    t.deepEqual(doomed.calls.slice(-2), ['source thaw', 'target discard']);
  });
}

test('a failed step is repeated after a pause, without waiting for the periodic sweep', async (t) => {
  const { world, move } = failingWhileFrozen();
  await world.run(800);
  t.deepEqual(move.calls, Array(3).fill(['source status', 'upload']).flat());
});

test('all moves share one timer for their repetitions', async (t) => {
  const world = new ScriptedDriver();
  const timers = trackTimers(world.clock);
  const moves = [world.add(1, 2), world.add(3, 4), world.add(5, 6)];
  await world.run(10);
  t.is(timers.size, moves.length + 1, 'each upload has a timer too');
});

test('a bug in a sweep stops the store', async (t) => {
  const world = new ScriptedDriver();
  world.add();
  await world.run(10);
  const bug = new TypeError('a bug');
  world.leads = () => {
    throw bug;
  };
  await world.clock.advance(100);
  t.deepEqual(world.fatal, [bug]);
});

test('a report shows the copied bytes, and the size of a partition that has grown', async (t) => {
  const world = new ScriptedDriver();
  const move = world.add();
  move.source = { state: 'serving', size: { disk_bytes: 900 } };
  move.upload = { state: 'arriving', copied_bytes: 300 };
  await world.run(TURN_MS + 10);
  like(t, world.reportOf(move), { phase: 'copying', copied_bytes: 300, total_bytes: 900 });
});

test('a report shows a freeze, and a problem until the next step succeeds', async (t) => {
  const { world, move } = failingWhileFrozen();
  await world.run(10);
  like(t, world.reportOf(move), { phase: 'frozen', problem: 'the store is busy' });
  Object.assign(move, { upload: { state: 'arriving' }, upload_ms: TURN_MS });
  await world.run(1_000);
  t.is(world.reportOf(move)?.problem, '');
});

const ADVANCES: Record<string, Partial<ScriptedMove>> = {
  'copies records': { upload: { state: 'arriving', copied_bytes: 1 } },
  'sends the state of a frozen partition': { source: FROZEN },
};

for (const [name, answers] of Object.entries(ADVANCES)) {
  test(`a move that ${name} has not stalled`, async (t) => {
    const world = new ScriptedDriver();
    Object.assign(world.add(), answers);
    await world.run(TURN_MS + 10);
    t.true(world.driver.stalled_ms < 10);
  });
}

test('a move that has ended does not count as stalled', async (t) => {
  const world = new ScriptedDriver();
  world.add(1, 2, { phase: 'cancelling' });
  await world.run(1_000);
  t.is(world.driver.stalled_ms, 0);
});

test('a move does not begin to copy if its target has lost the room since the planning', async (t) => {
  const world = new ScriptedDriver();
  const move = world.add();
  move.source = { state: 'serving', size: { disk_bytes: 900 } };
  move.target = { state: 'absent', room: { disk_bytes: 899 } };
  await world.run(10);
  t.regex(world.reportOf(move)?.problem ?? '', /disk space/);
  t.false(move.calls.includes('upload'));
});

const USELESS_TARGETS = {
  'is incomplete': { state: 'arriving', epoch: EPOCH },
  'is complete for an earlier epoch': { state: 'complete', epoch: EPOCH - 1 },
};

for (const [name, target] of Object.entries(USELESS_TARGETS)) {
  test(`a move whose source is lost is cancelled if its target ${name}`, async (t) => {
    const world = new ScriptedDriver();
    const move = Object.assign(world.add(), { source: { state: 'unconfirmed' }, target });
    await world.run(10);
    t.is(world.moves.switch_count, 0);
    t.is(move.calls.at(-1), 'target discard');
  });
}

test('the source keeps its copy if the target of a switched move has only an incomplete one', async (t) => {
  const world = new ScriptedDriver();
  const move = world.add(1, 2, { phase: 'switched' });
  await world.run(10);
  t.is(world.recordOf(move), undefined);
  t.deepEqual(move.calls, ['target activate']);
});

test('a move that has switched is not cancelled when a store refuses its step', async (t) => {
  const world = new ScriptedDriver();
  const move = world.add(1, 2, { phase: 'switched' });
  move.target = new QueueError('invalid_argument', 'the step is unknown');
  await world.run(10);
  t.is(world.recordOf(move)?.phase, 'switched');
});

test('a forced move does not end without a store that answers with an error', async (t) => {
  const world = new ScriptedDriver();
  const move = world.add(1, 2, { phase: 'cancelling', is_forced: true });
  move.source = failure();
  await world.run(10);
  t.is(world.recordOf(move)?.phase, 'cancelling');
});

for (const [state_bytes, patience_ms] of [
  [0, 4_000],
  [20_000_000, 6_000],
] as const) {
  test(`a freeze of ${state_bytes} bytes of state is given up after failures for ${patience_ms} ms`, async (t) => {
    const { world, move } = failingWhileFrozen(state_bytes);
    await world.run(patience_ms - 100);
    t.is(world.recordOf(move)?.epoch, EPOCH);
    await world.run(500);
    t.not(world.recordOf(move)?.epoch, EPOCH);
    t.true(move.calls.includes('source thaw'));
  });
}

test('a partition serves for 30 s after its freeze has been given up', async (t) => {
  const { world, move } = failingWhileFrozen();
  await world.run(4_500);
  Object.assign(move, { source: { state: 'serving' }, upload: { state: 'arriving' }, upload_ms: TURN_MS });
  await world.run(29_000);
  t.false(move.may_freeze);
  await world.run(2_000);
  t.true(move.may_freeze);
});

test('a move that fails before its freeze keeps its epoch', async (t) => {
  const { world, move } = failingWhileFrozen();
  move.source = { state: 'serving' };
  await world.run(5_000);
  t.is(world.recordOf(move)?.epoch, EPOCH);
});

test('a bug in a step stops the store, also if the freeze could be given up', async (t) => {
  const { world, move } = failingWhileFrozen();
  const bug = new TypeError('a bug');
  Object.assign(move, { upload: bug, upload_ms: 5_000 });
  await world.run(5_010);
  t.deepEqual(world.fatal, [bug]);
});
