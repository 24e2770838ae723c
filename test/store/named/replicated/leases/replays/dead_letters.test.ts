/** With `stable_keys`, a replayed delivery takes the place of its message's dead letter and of a redriven copy. */

import test from 'ava';
import { strictOrderFromJson } from '../../../../../../src/ts/protocol/queues/strict_order.js';
import { identitiesOf } from '../../../../../../src/ts/store/features/identities/state/identities.js';
import { like } from '../../../../../support/like.js';
import { withCostlySteps } from '../../../costly_steps.js';
import { bodies, keyed, level8Replica } from '../fixture.js';
import { DAY_MS, Jobs, TWO_GROUPS } from '../jobs.js';

const STABLE = { stable_keys: true, history_ms: DAY_MS };

function kill(queue: Jobs, group_id = 1): void {
  queue.nack(queue.receive({ group_id }), { dead: true });
}

test('a replay takes the dead letters that it covers, in its own group', (t) => {
  const queue = new Jobs(STABLE, TWO_GROUPS);
  queue.add('old');
  queue.advance(1_000);
  const id = queue.add('new');
  for (const { group_id } of TWO_GROUPS) kill(queue, group_id);
  t.is(queue.apply('replay', { since_ms: queue.wall_ms }), 1);
  t.deepEqual([bodies(queue.deadLetters(1)), bodies(queue.deadLetters(2))], [['old'], ['old', 'new']]);
  like(t, queue.counts(), { ready: 1, dead: 1, dead_lettered: 2, discarded: 0 });
  t.deepEqual(queue.drain(), ['new']);
  like(t, queue.status(id), { state: 'settled', outcome: 'acknowledged' });
  t.is(queue.redrive(), 1);
  t.deepEqual(queue.drain(), ['old']);
});

test('a message from before the setting keeps its dead letter', (t) => {
  const queue = new Jobs({ history_ms: DAY_MS }, undefined, level8Replica());
  queue.add('before');
  queue.update({ stable_keys: true });
  queue.add('after');
  kill(queue);
  t.is(queue.replay(), 2);
  t.deepEqual(bodies(queue.deadLetters()), ['before']);
});

test('a replay that fails again leaves one dead letter, with the new error', (t) => {
  const queue = new Jobs(STABLE);
  queue.add('job');
  kill(queue);
  queue.replay();
  queue.nack(queue.receive(), { dead: true, reason: 'again' });
  t.deepEqual(queue.deadLetters(), [{ body: 'job', attempts: 1, reason: 'again' }]);
});

test('a dead letter stays if the filter keeps the replay from its message', (t) => {
  const queue = new Jobs(STABLE);
  for (const kind of ['a', 'b']) queue.add(kind, { kind });
  kill(queue);
  queue.update({}, [{ group_id: 1, kinds: ['a'] }]);
  t.is(queue.apply('replay', { since_ms: 0, renewal: 7 }), 1);
  t.deepEqual(bodies(queue.deadLetters()), ['b']);
  t.deepEqual([identitiesOf(queue.group())?.renewals.of(1), identitiesOf(queue.group())?.renewals.of(2)], [7, 0]);
});

for (const strict_order of [false, true]) {
  test(`a replay delivers a key once and in order, ${strict_order ? 'with' : 'without'} strict_order`, (t) => {
    const queue = new Jobs({ strict_order: strictOrderFromJson(strict_order), ...STABLE });
    queue.send(keyed('a1', 'a2', 'a3'));
    kill(queue);
    queue.replay();
    like(t, queue.counts(), { dead: 0, blocked_keys: 0 });
    t.deepEqual(queue.drain(), ['a1', 'a2', 'a3']);
  });
}

test('a replay takes the place of a redriven copy that still waits', (t) => {
  const queue = new Jobs(STABLE);
  queue.send(keyed('a1', 'a2'));
  kill(queue);
  queue.redrive();
  queue.add('a3', { key: 'a' });
  queue.replay();
  t.deepEqual(queue.drain(), ['a1', 'a2', 'a3']);
});

test.serial('a redrive between the steps of a long replay runs nothing twice', async (t) => {
  const queue = new Jobs(STABLE);
  const texts = Array.from({ length: 40 }, (_, at) => `job${at}`);
  queue.send(texts);
  kill(queue);
  await withCostlySteps(400, async () => void queue.replay());
  t.true(queue.deadLetters().length > 0);
  queue.redrive();
  t.deepEqual(queue.drain(), texts);
});

test('a replay takes a dead letter whose original has left the history, if a redrive has brought the message back', (t) => {
  const queue = new Jobs({ ...STABLE, history_ms: 1_000 }, TWO_GROUPS);
  queue.add('job');
  for (const { group_id } of TWO_GROUPS) kill(queue, group_id);
  queue.tick(DAY_MS);
  t.deepEqual([queue.replay(), queue.deadLetters().length], [0, 1]);
  queue.redrive(2);
  t.deepEqual([queue.replay(), queue.deadLetters().length], [1, 0]);
});
