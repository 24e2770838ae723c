/** Single ResetTime requests. ../../time_reset.test.ts checks what a whole reset does to the messages. */

import test, { type ExecutionContext } from 'ava';
import { PhxError } from '../../../../../src/ts/errors.js';
import { targetOf } from '../../../../../src/ts/store/host/context.js';
import { message } from '../../fixture.js';
import { definitionOf } from '../../schedules/fixture.js';
import { assertRefused, HOUR_MS } from '../../shared_store.js';
import { depose } from '../background/fixture.js';
import { startMaster } from '../fixture.js';
import { BUSY_LOG, type Master, NO_MASTER, recordCommands } from './fixture.js';

const MINUTELY = { name: 'minutely', definition: definitionOf('minutely', { every_ms: 60_000 }) };

/** Runs `work` while the clock is an hour ahead. */
async function whileAhead({ clock }: Master, work: () => Promise<unknown>) {
  clock.wall_offset_ms += HOUR_MS;
  await work();
  clock.wall_offset_ms -= HOUR_MS;
}

/** The next run of the only schedule is an hour late. */
async function startWithLateSchedule(t: ExecutionContext) {
  const master = await startMaster(t);
  await whileAhead(master, () => master.call('PutSchedule', MINUTELY));
  return master;
}

/** Runs `action` before the second command from now on. The first one of a reset sets the time back. */
function beforeRewind({ store: { log } }: Master, action: () => unknown): void {
  let count = 0;
  log.intercept = (operation) => operation === 'other' && ++count === 2 && action();
}

test('a deposed master proposes no reset', async (t) => {
  const { store, call } = await startWithLateSchedule(t);
  depose(store);
  const commands = recordCommands(store);
  await t.throwsAsync(call('ResetTime', {}), NO_MASTER);
  t.deepEqual(commands, []);
});

test('a reset writes nothing while a partition is frozen', async (t) => {
  const { store, run, call } = await startWithLateSchedule(t);
  await run(store.queues.context.apply(targetOf(store.partition('jobs')), 'move', { step: 'freeze', epoch: 1 }));
  const commands = recordCommands(store);
  await assertRefused(t, call('ResetTime', {}), 'unavailable', /waits for a move/);
  t.deepEqual(commands, []);
});

test('a reset without a stamp applies each time that it arrives', async (t) => {
  const master = await startMaster(t);
  for (const round of ['first', 'second']) {
    await whileAhead(master, () => master.send(round));
    await master.call('ResetTime', {});
    t.true(master.store.state.wall_ms <= master.clock.wall_ms(), round);
  }
});

test('a reset does not count the late delays that are cancelled while it searches for them', async (t) => {
  const master = await startMaster(t);
  const { log } = master.store;
  const later = message('later', { delay_ms: 2 * HOUR_MS });
  await master.send(later, later, later);
  await whileAhead(master, () => master.send(later, later, later));
  const value = log.value.bind(log);
  log.slow_reads = true;
  log.value = async (...location) => {
    log.value = value;
    for (const id of [5, 6]) await master.begin('CancelMessage', { id });
    return value(...location);
  };
  t.is((await master.call('ResetTime', {})).late_delays, 1);
});

test('a reset writes nothing for a schedule that is on time', async (t) => {
  const { store, call } = await startMaster(t);
  await call('PutSchedule', MINUTELY);
  const commands = recordCommands(store);
  await call('ResetTime', {});
  t.deepEqual(commands, []);
});

test('a reset fails if it cannot move a schedule back', async (t) => {
  const master = await startWithLateSchedule(t);
  beforeRewind(master, () => Promise.reject(new PhxError('PROPOSE_FAST_REJECT', 'the log is overloaded')));
  await t.throwsAsync(master.call('ResetTime', {}), BUSY_LOG);
});

test('a reset skips a schedule whose queue is deleted meanwhile', async (t) => {
  const master = await startWithLateSchedule(t);
  const { store } = master;
  beforeRewind(master, () => store.queues.context.apply(targetOf(store.partition('jobs')), 'close', true));
  t.true((await master.call('ResetTime', {})).is_finished);
});
