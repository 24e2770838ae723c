/** The state behind `new_keys`: which messages a renewal reaches, how long it stays, and what it costs. */
import test from 'ava';
import { identitiesOf, renewalOf } from '../../../../../../src/ts/store/features/identities/state/identities.js';
import {
  RENEWAL_SET_MEMBERS_MIN,
  RENEWAL_SETS_MAX,
} from '../../../../../../src/ts/store/features/identities/state/renewals.js';
import { withCostlySteps } from '../../../costly_steps.js';
import { level8Replica } from '../fixture.js';
import { DAY_MS, Jobs, TWO_GROUPS } from '../jobs.js';

const STABLE = { stable_keys: true, history_ms: DAY_MS };

class Renewing extends Jobs {
  renew(renewal: number, since_ms = 0): number {
    return this.apply('replay', { since_ms, renewal });
  }

  redriveAs(renewal: number): number {
    return this.apply('dead_letters', { redrive: true, before: this.partition.end_position, renewal });
  }

  renewals(ids: readonly number[], group_id = 1): number[] {
    return ids.map((id) => renewalOf(this.group(group_id), id));
  }

  addMany(count: number): number[] {
    return this.send(new Array<string>(count).fill('job')).ids;
  }

  get renewal_bytes(): number {
    return identitiesOf(this.group())?.renewals.state_bytes ?? 0;
  }
}

test('a replay renews the messages that it covers, in its own group, until the next use of new_keys', (t) => {
  const queue = new Renewing(STABLE, TWO_GROUPS);
  const old = queue.add('old');
  const delayed = queue.add('delayed', { delay_ms: 1_000 });
  queue.tick(1_000);
  const done = queue.add('done');
  queue.drain();
  queue.renew(7, queue.wall_ms);
  const ids = [old, delayed, done, queue.add('later')];
  t.deepEqual(
    [queue.renewals(ids), queue.renewals(ids, 2)],
    [
      [0, 7, 7, 0],
      [0, 0, 0, 0],
    ],
  );
  queue.nack(queue.receive(), { dead: true });
  queue.redrive();
  queue.drain();
  queue.replay();
  t.deepEqual(queue.renewals(ids), [0, 7, 7, 0]);
  queue.nack(queue.receive({ max: 2 }), { dead: true });
  queue.redriveAs(8);
  t.deepEqual(queue.renewals(ids), [8, 8, 7, 0]);
  queue.renew(9);
  t.deepEqual(queue.renewals(ids), [9, 9, 9, 9]);
});

test('new_keys reaches the messages that a plain replay has already returned to the backlog', (t) => {
  const queue = new Renewing(STABLE);
  const id = queue.add('job');
  queue.drain();
  queue.replay();
  t.is(queue.renew(7), 0);
  t.deepEqual([queue.renewals([id]), queue.drain()], [[7], ['job']]);
});

test('a replay renews neither an aborted message, nor with only_skipped one that the group has had', (t) => {
  const queue = new Renewing(STABLE, [{ group_id: 1, kinds: ['a'] }]);
  const ids = ['a', 'a', 'b'].map((kind) => queue.add(kind, { kind }));
  queue.abort(ids[0]);
  queue.drain();
  queue.update({}, [{ group_id: 1 }]);
  queue.apply('replay', { since_ms: 0, only_skipped: true, renewal: 7 });
  t.deepEqual(queue.renewals(ids), [0, 0, 7]);
  queue.renew(8);
  t.deepEqual(queue.renewals(ids), [0, 8, 8]);
});

test('a message from before the setting is renewed too, and its dead letter taken', (t) => {
  const queue = new Renewing({ history_ms: DAY_MS }, undefined, level8Replica());
  const id = queue.add('job');
  queue.nack(queue.receive(), { dead: true });
  queue.update({ stable_keys: true });
  queue.renew(7);
  t.deepEqual([queue.renewals([id]), queue.deadLetters()], [[7], []]);
});

test.serial('a later plain replay renews nothing that a purge has kept an earlier replay from reaching', async (t) => {
  const queue = new Renewing(STABLE);
  const ids = queue.addMany(40);
  queue.drain();
  await withCostlySteps(400, async () => {
    queue.renew(7);
    queue.apply('purge', {});
  });
  const before = queue.renewals(ids);
  t.deepEqual([before[0], before.at(-1)], [7, 0]);
  queue.replay();
  t.deepEqual(queue.renewals(ids), before);
});

test('a renewal stays with a dead letter that outlasts the history, and is freed with its message', (t) => {
  const queue = new Renewing(STABLE);
  const ids = queue.addMany(RENEWAL_SET_MEMBERS_MIN).slice(0, 3);
  queue.renew(7);
  queue.nack(queue.receive({ max: 2 }), { dead: true });
  queue.drain();
  queue.tick(2 * DAY_MS);
  t.deepEqual(queue.renewals(ids), [7, 7, 0]);
  queue.apply('dead_letters', { ids: ids.slice(0, 1) });
  queue.redrive();
  t.deepEqual(queue.renewals(ids), [0, 7, 0]);
  queue.apply('cancel', ids[1] ?? 0);
  t.is(queue.renewal_bytes, 0);
});

test('a large replay costs less than a byte for each message, which counts in the size of the state', (t) => {
  const queue = new Renewing(STABLE);
  const ids = [1, 2, 3, 4, 5].flatMap(() => queue.addMany(1_000));
  const before = queue.state.state_bytes;
  queue.renew(7);
  for (let left = 100; left > 0 && queue.partition.shared?.is_behind; left -= 1) queue.tick();
  t.deepEqual(new Set(queue.renewals(ids)), new Set([7]));
  t.true(queue.renewal_bytes > 0 && queue.renewal_bytes < ids.length);
  t.is(queue.state.state_bytes - before, queue.renewal_bytes);
});

test('each of more large replays than a group has sets for keeps its renewal', (t) => {
  const queue = new Renewing(STABLE);
  queue.replica.twin = null;
  const firsts: number[] = [];
  for (let renewal = 1; renewal <= RENEWAL_SETS_MAX + 2; renewal += 1) {
    queue.advance(1);
    firsts.push(...queue.addMany(RENEWAL_SET_MEMBERS_MIN).slice(0, 1));
    queue.renew(renewal, queue.wall_ms);
    queue.drain();
  }
  t.deepEqual(
    queue.renewals(firsts),
    Array.from(firsts.keys(), (at) => at + 1),
  );
});
