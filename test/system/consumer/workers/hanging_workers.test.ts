import test from 'ava';
import { WITH_RETRIES } from '../../../support/consumers.js';
import { queueItem } from '../../../support/items.js';
import { like } from '../../../support/like.js';
import { startWorkers } from '../../../support/workers.js';

const HANG_ONCE = new URL('../../../support/handlers/hang_once.js', import.meta.url);

test('retries the item of a hung handler, and blocks its key until the worker is replaced', async (t) => {
  // The deadline is long enough for the healthy handlers on a busy machine.
  const options = { nproc: 1, handler_modules: { 1: HANG_ONCE }, handler_deadline_ms: 1_000, handler_grace_ms: 500 };
  const { consumer, store, lines } = await startWorkers(t, options, WITH_RETRIES);
  store.put(0, [queueItem('hang', 7n), queueItem('next', 7n), queueItem('other', 8n)]);
  const [, hanging] = await lines.match(/process (\d+) gets hang attempt 1/);
  await lines.match(/a handler hangs; replacing its worker worker=0 /);
  await store.until(() => store.acknowledged(0) === 3 && store.acknowledged(1) === 1, 'all are acknowledged');
  const [, successor] = await lines.match(/process (\d+) gets next attempt 1/);
  t.not(successor, hanging);
  const [, other] = await lines.match(/process (\d+) gets other attempt 1/);
  t.is(other, hanging);
  await lines.match(/process \d+ gets hang attempt 2/);
  t.is(lines.all.filter((line) => line.includes('gets hang attempt 1')).length, 1);
  await consumer.stop();
  like(t, consumer.stats.counts, { errors: 1, retries: 1, dead_letters: 0 });
});

test('runs a batch handler that a module exports', async (t) => {
  const options = { nproc: 1, handler_modules: { 1: new URL('../../../support/handlers/batch.js', import.meta.url) } };
  const { store, lines } = await startWorkers(t, options);
  store.put(0, [queueItem('a', 1n), queueItem('b', 2n)]);
  await lines.match(/batch of a b/);
  await store.until(() => store.acknowledged(0) === 2, 'both are acknowledged');
  t.pass();
});
