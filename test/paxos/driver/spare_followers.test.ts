/** `SpareFollowers` on leader 1, whose followers 2 and 3 answer in the order that a test chooses. */
import test from 'ava';
import type { Message } from '../../../src/ts/paxos/core/types.js';
import { SpareFollowers } from '../../../src/ts/paxos/driver/spare_followers.js';
import { VirtualClock } from '../../support/virtual_clock.js';
import { acceptAt, heartbeatAt } from '../core/probe.js';

/** Follower 3 has accepted instance 1 after it was chosen. */
function afterLateAnswer(responsive = [1, 2, 3]) {
  const clock = new VirtualClock(1_000);
  const queued: string[] = [];
  const flushed: string[] = [];
  const flush = (): void => void flushed.push(...queued.splice(0));
  const spares = new SpareFollowers({
    runtime: clock,
    deferred_bytes_max: 16 * 1024,
    isChosen: (_group, instance) => instance <= core.chosen_through,
    send: (replica, { message }) =>
      queued.push(`${'instance' in message ? message.instance : message.type} to ${replica}`),
    flushConnections: flush,
  });
  const core = {
    chosen_through: 1,
    isQuorum: (has: (id: number) => boolean) => [1, 2, 3].filter(has).length >= 2,
    isResponsive: (id: number) => responsive.includes(id),
  };
  spares.onAccepted(core, 3, 1);
  const broadcast = (message: Message): string[] => {
    for (const to of [2, 3]) spares.send(to, { group: 0, from: 1, to, message });
    flush();
    return flushed.splice(0);
  };
  const propose = (instance: number, text = ''): string[] => broadcast(acceptAt(1, instance, text));
  return { clock, spares, core, flushed, broadcast, propose };
}

test('a follower that answers late gets its batch together with a new value after 20 ms', (t) => {
  const { clock, core, propose } = afterLateAnswer();
  t.deepEqual(propose(2), ['2 to 2']);
  core.chosen_through = 2;
  clock.advanceSync(20);
  t.deepEqual(propose(3), ['3 to 2', '2 to 3', '3 to 3']);
  t.is(clock.timer_count, 0);
});

test('a chosen value waits for 25 ms at most', (t) => {
  const { clock, core, flushed, propose } = afterLateAnswer();
  propose(2);
  core.chosen_through = 2;
  clock.advanceSync(24);
  t.deepEqual(flushed, []);
  clock.advanceSync(1);
  t.deepEqual(flushed, ['2 to 3']);
});

test('a large value and a heartbeat each release the batch', (t) => {
  const { broadcast, propose } = afterLateAnswer();
  t.deepEqual(propose(2, 'x'.repeat(16 * 1024)), ['2 to 2', '2 to 3']);
  propose(3);
  t.deepEqual(broadcast(heartbeatAt(1, 1)), ['heartbeat to 2', '3 to 3', 'heartbeat to 3']);
});

test('on a quiet group, the followers compete for one value a second', (t) => {
  const { clock, propose } = afterLateAnswer();
  clock.advanceSync(1_000);
  t.deepEqual(propose(2), ['2 to 2', '2 to 3']);
  clock.advanceSync(100);
  t.deepEqual(propose(3), ['3 to 2']);
});

test('a value that is not chosen in 5 ms releases a batch of chosen ones', (t) => {
  const { clock, core, flushed, propose } = afterLateAnswer();
  propose(2);
  core.chosen_through = 2;
  clock.advanceSync(10);
  propose(3);
  clock.advanceSync(5);
  t.deepEqual(flushed, ['2 to 3', '3 to 3']);
});

test('the loss of the prompt follower delays one value by 5 ms, and no later one', (t) => {
  const { clock, spares, core, flushed, propose } = afterLateAnswer();
  propose(2);
  clock.advanceSync(5);
  t.deepEqual(flushed.splice(0), ['2 to 3']);
  t.deepEqual(propose(3), ['3 to 2']);
  spares.onAccepted(core, 3, 2);
  t.deepEqual(flushed.splice(0), ['3 to 3']);
  t.deepEqual(propose(4), ['4 to 2', '4 to 3']);
});

test('a responsive majority always gets values at once', (t) => {
  const { spares, core, propose } = afterLateAnswer();
  spares.onAccepted(core, 2, 1);
  t.deepEqual(propose(2), ['2 to 2']);
  t.deepEqual(afterLateAnswer([1, 3]).propose(2), ['2 to 2', '2 to 3']);
});

test('closing cancels the timer of held values', (t) => {
  const { clock, spares, propose } = afterLateAnswer();
  propose(2);
  spares.close();
  t.is(clock.timer_count, 0);
});
