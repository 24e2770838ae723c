/** A journal follows its message: through second copies, purges, the history and the dead-letter queue. */
import test from 'ava';
import { Phase } from '../../../../../src/ts/store/features/workflows/state/journals.js';
import { level4Replica, level8Replica } from '../leases/fixture.js';
import { TWO_GROUPS } from '../leases/jobs.js';
import { Flows, recordOf } from './fixture.js';

const HISTORY_MS = 10_000;

const startAtLevel4 = () => new Flows({ history_ms: HISTORY_MS }, undefined, level4Replica());

/** Starts with a dead letter whose replay is in flight. */
function startReplayed() {
  const flows = new Flows({}, undefined, level8Replica());
  flows.begin().die();
  flows.replay();
  const replayed = flows.next();
  return { flows, replayed, id: replayed.id };
}

/** Removes the dead letters as the forwarder does once the dead-letter queue has them. */
function forwardDeadLetters(flows: Flows): void {
  flows.apply('dead_letters', { before: flows.partition.end_position, is_forwarded: true });
}

const areChildrenToAbort = (flows: Flows, id: number) => flows.workflows.parentOf(flows.group(), id)?.is_aborted === 1;

test('the phase of a journal says where its message is', (t) => {
  const flows = new Flows();
  const id = flows.add('order');
  flows.signal(id, 'go');
  t.is(flows.journal(id).phase, Phase.queued);
  const order = flows.next();
  order.step('a');
  t.is(flows.journal(id).phase, Phase.running);
  order.die();
  t.is(flows.journal(id).phase, Phase.ended);
  flows.redrive();
  t.is(flows.journal(id).phase, Phase.queued);
});

test('a redrive leaves the phase of a running replay alone', (t) => {
  const { flows, replayed, id } = startReplayed();
  replayed.step('a');
  flows.redrive();
  t.is(flows.journal(id).phase, Phase.running);
});

test('a signal for the second copy of a message reopens the journal that the first has ended', (t) => {
  const { flows, replayed, id } = startReplayed();
  replayed.step('a');
  flows.redrive();
  replayed.ack();
  flows.signal(id, 'go');
  t.is(flows.journal(id).phase, Phase.queued);
});

test('the children of an aborted replay run until its lease ends, whether or not its dead letter is redriven', (t) => {
  const { flows, replayed, id } = startReplayed();
  replayed.spawn('parts', 1);
  flows.abort(id);
  flows.redrive();
  t.false(areChildrenToAbort(flows, id), 'the handler has not decided');
  replayed.nack();
  t.deepEqual(flows.outcomes(id), ['aborted']);
  t.true(areChildrenToAbort(flows, id));
  t.deepEqual(flows.receive(), []);
});

test('below level 7, a redrive after the end of an aborted replay takes over the children that are left', (t) => {
  const { flows, replayed, id } = startReplayed();
  flows.replica.level = 6;
  replayed.spawn('parts', 1);
  replayed.wait('all', 'join');
  flows.abort(id);
  flows.redrive();
  t.false(areChildrenToAbort(flows, id));
  t.deepEqual(flows.delivered(id), ['spawn parts 1']);
});

test('a purge ends the journals of its own group, which become history', (t) => {
  const flows = new Flows({}, TWO_GROUPS);
  const id = flows.add('order');
  flows.signal(id, 'go');
  flows.apply('purge', {});
  flows.tick();
  t.is(flows.journal(id, 1).phase, Phase.ended);
  t.is(flows.journal(id, 2).phase, Phase.queued);
});

test('a purge keeps the time at which an earlier workflow has ended', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.step('a');
  order.ack();
  const ended_ms = flows.wall_ms;
  flows.apply('purge', {});
  flows.tick(1_000);
  t.is(flows.journal(order.id).since_ms, ended_ms);
});

test('a journal counts as history from its ack until it is dropped, and never as a dead letter', (t) => {
  const flows = new Flows({ history_ms: HISTORY_MS });
  const [dead, done] = [flows.begin(), flows.begin()];
  for (const order of [dead, done]) order.step('a');
  dead.die();
  done.ack();
  t.is(flows.workflows.journals.ended_bytes, recordOf('a', '1').length);
  flows.tick(2 * HISTORY_MS);
  t.is(flows.workflows.journals.ended_bytes, 0);
});

test('the journal of a message in the dead-letter queue stays until the time of its move is released', (t) => {
  const flows = new Flows({ history_ms: 0 });
  const order = flows.begin();
  order.step('a');
  order.die();
  forwardDeadLetters(flows);
  const moved_ms = flows.wall_ms;
  flows.tick(1_000);
  flows.apply('release_journals', moved_ms - 1);
  flows.tick();
  t.true(flows.hasJournal(order.id));
  flows.apply('release_journals', moved_ms);
  flows.tick();
  t.false(flows.hasJournal(order.id));
});

for (const [level, has_moved] of [
  [9, true],
  [9, false],
  [8, true],
] as const) {
  const moment = `${has_moved ? 'after' : 'before'} its move at level ${level}`;
  test(`from level 9, a letter without a journal keeps an abort until its time is released: ${moment}`, (t) => {
    const flows = new Flows({ history_ms: HISTORY_MS, dead_letter_queue: 'failed' });
    flows.replica.level = level;
    const order = flows.begin();
    const isAborted = () => flows.partition.group(1).isAbortRequested(order.id);
    order.die();
    if (has_moved) forwardDeadLetters(flows);
    flows.apply('abort', { id: order.id });
    if (!has_moved) {
      flows.advance(1_000);
      forwardDeadLetters(flows);
    }
    const moved_ms = flows.wall_ms;
    t.true(isAborted());
    flows.tick(2 * HISTORY_MS);
    t.is(flows.partition.messages.firstWithId(order.id), undefined);
    t.is(isAborted(), level === 9);
    if (level < 9) return;
    t.is(flows.workflows.forwarded_ms, moved_ms);
    flows.apply('release_journals', moved_ms - 1);
    flows.tick();
    t.true(isAborted());
    flows.apply('release_journals', moved_ms);
    flows.tick();
    t.false(isAborted());
  });
}

test('at level 4, a workflow stays in the history from its end', (t) => {
  const flows = startAtLevel4();
  const order = flows.begin();
  order.step('a');
  flows.advance(HISTORY_MS);
  order.ack();
  flows.tick(HISTORY_MS - 1);
  t.is(flows.partition.messages.count, 1);
  flows.tick(1);
  t.is(flows.partition.messages.count, 0);
});

test('at level 4, a workflow that has ended twice leaves the history with both of its copies', (t) => {
  const flows = startAtLevel4();
  const order = flows.begin();
  order.step('a');
  order.die();
  flows.redrive();
  flows.advance(1_000);
  flows.next().ack();
  flows.tick(HISTORY_MS);
  t.is(flows.partition.messages.count, 0);
});

test('at level 4, a workflow leaves the history although it has moved to the dead-letter queue after its end', (t) => {
  const flows = startAtLevel4();
  const order = flows.begin();
  order.step('a');
  order.die();
  flows.advance(1_000);
  forwardDeadLetters(flows);
  flows.tick(HISTORY_MS);
  t.is(flows.partition.messages.count, 0);
});

test('at level 4, a delayed message with a signal can be aborted', (t) => {
  const flows = new Flows({}, TWO_GROUPS, level4Replica());
  const id = flows.add('order', { delay_ms: 9_000 });
  flows.signal(id, 'go');
  flows.abort(id, 1);
  t.is(flows.journal(id).phase, Phase.ended);
});

test('an end at level 5 takes no state of level 4, although an older end still does', (t) => {
  const flows = startAtLevel4();
  const [old, recent] = [flows.begin(), flows.begin()];
  for (const order of [old, recent]) order.step('a');
  old.ack();
  flows.replica.level = 5;
  const { state_bytes } = flows.workflows.history;
  recent.ack();
  t.is(flows.workflows.history.state_bytes, state_bytes);
});
