/** The limit on expiries and timeouts in a row, which comes with the default retries. */
import test from 'ava';
import { SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { newQueueSettings } from '../../../../../src/ts/protocol/queues/new_defaults.js';
import { toPatch } from '../../../../../src/ts/protocol/queues/settings.js';
import { backoffMs } from '../../../../../src/ts/store/queue/settle.js';
import { like } from '../../../../support/like.js';
import { LEASE_MS, TestQueue } from './fixture.js';

const DEFAULTS = newQueueSettings({});
const HOUR_MS = 3_600_000;

/** Runs an attempt for each letter: `c` crashes, `t` times out, and `e` fails with an ordinary error. */
function run(queue: TestQueue, endings: string): void {
  for (const ending of endings) {
    const leased = queue.receive();
    if (ending === 'c') queue.tick(LEASE_MS);
    else queue.settle(leased, { action: SettleAction.NACK, duration_ms: 0, timed_out: ending === 't' });
  }
}

test('the default retries last between nine and fourteen hours', (t) => {
  const failures = Array.from({ length: DEFAULTS.max_attempts - 1 }, (_, at) => at + 1);
  const total = (random: number) => failures.reduce((sum, each) => sum + backoffMs(DEFAULTS, each, random), 0);
  t.true(total(0) > 9 * HOUR_MS);
  t.true(total(2 ** 32 - 1) < 14 * HOUR_MS);
});

for (const endings of ['ccccc', 'ttttt', 'ctctc', 'cccct', 'ttttc', 'ccccettttt', 'ttttecccceccccc', 'e'.repeat(25)]) {
  test(`with the default retries, only the last of the attempts ${endings} makes a dead letter`, (t) => {
    const queue = new TestQueue(DEFAULTS);
    queue.send(['a']);
    run(queue, endings.slice(0, -1));
    t.deepEqual(queue.deadLetters(), []);
    run(queue, endings.slice(-1));
    like(t, queue.deadLetters(), [{ attempts: endings.length }]);
  });
}

for (const [owner, settings, overrides, retry] of [
  ['queue', newQueueSettings({ max_attempts: 8 }), {}, undefined],
  ['group', DEFAULTS, { max_attempts: 8 }, undefined],
  ['message', DEFAULTS, {}, { max_attempts: 8 }],
] as const) {
  test(`a message may crash on each of the attempts that its ${owner} has been given`, (t) => {
    const queue = new TestQueue(settings, [{ group_id: 1, overrides: toPatch(overrides) }]);
    queue.send([{ body: 'a', ...(retry && { retry }) }]);
    run(queue, 'cccccccc');
    like(t, queue.deadLetters(), [{ attempts: 8 }]);
  });
}

test('timeouts make no suspect, but keep the last run away from suspects', (t) => {
  const queue = new TestQueue(DEFAULTS);
  queue.send(['a']);
  run(queue, 'tttt');
  t.deepEqual(queue.receive({ suspects_held: 1 }), []);
  like(t, queue.receive(), [{ attempt: 5, isolate: false }]);
});

test('a redrive starts the count again', (t) => {
  const queue = new TestQueue(DEFAULTS);
  queue.send([{ body: 'a', key: 'k' }]);
  run(queue, 'ttttt');
  queue.apply('dead_letters', { redrive: true, ids: [1] });
  run(queue, 'tttt');
  t.deepEqual(queue.deadLetters(), []);
});
