import { setImmediate as turn } from 'node:timers/promises';
import test from 'ava';
import { PROCESS_ENVIRONMENT } from '../../src/ts/common/time/environment.js';
import { SEQUENCE_LIMITS } from '../../src/ts/store/shared/producer_sequences.js';
import { SendWindow } from '../../src/ts/store_client/queues/sending/send_window.js';
import { like } from '../support/like.js';

/** A window that is exactly as full as a store allows, until `finishOldest` is called. */
function fullWindow() {
  const window = new SendWindow(PROCESS_ENVIRONMENT, 1);
  let finishOldest = () => {};
  const oldest = new Promise<void>((resolve) => {
    finishOldest = resolve;
  });
  void window.run(1, {}, () => oldest);
  const newer = window.run(SEQUENCE_LIMITS.open_max - 1, {}, async ({ settled_below }) => settled_below);
  return { window, newer, finishOldest };
}

test('a request waits until the oldest unfinished one is within the numbers that a store remembers', async (t) => {
  const { window, newer, finishOldest } = fullWindow();
  t.is(await newer, 1);
  const sent: object[] = [];
  const waiting = [1, 2].map((count) => window.run(count, {}, async (numbering) => sent.push(numbering)));
  await turn();
  t.deepEqual(sent, []);
  finishOldest();
  await Promise.all(waiting);
  like(t, sent, [{ sequences: [16_385], settled_below: 16_385 }, { sequences: [16_386, 16_387] }]);
  t.true(window.is_idle);
});

test('a waiting request fails without being sent when its time is up or its signal fires', async (t) => {
  const { window, newer, finishOldest } = fullWindow();
  await newer;
  const send = async () => t.fail('the request was sent');
  like(t, await t.throwsAsync(window.run(1, { timeout_ms: 1 }, send)), {
    reason: 'overloaded',
    outcome_unknown: false,
  });
  const abort = new AbortController();
  const aborted = window.run(1, { signal: abort.signal }, send);
  abort.abort();
  await t.throwsAsync(aborted, { code: 'ABORTED' });
  await t.throwsAsync(window.run(1, { signal: abort.signal }, send), { code: 'ABORTED' });
  finishOldest();
  await turn();
  t.true(window.is_idle);
});
