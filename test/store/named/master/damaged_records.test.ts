/** Deliveries whose records cannot be read as they were sent. */
import test from 'ava';
import { PhxError } from '../../../../src/ts/errors.js';
import { like } from '../../../support/like.js';
import { bodiesOf } from '../fixture.js';
import { startMaster } from './fixture.js';

test('a record whose bytes have changed in memory is reported instead of delivered', async (t) => {
  const { store, send, call } = await startMaster(t);
  await send('payment');
  const { instance = 0, offset = 0 } = store.partition('jobs').messages.first ?? {};
  (await store.log.value(0, instance)).fill(0xff, offset + 3, offset + 4);
  await t.throwsAsync(call('Lease', { max: 1 }), { message: /differs from the one that was sent/ });
  like(t, store.findings.splice(0), [{ kind: 'index' }]);
});

test('a record is read from its whole value if the read of its part fails', async (t) => {
  const { store, send, receive } = await startMaster(t);
  await send('payment');
  store.log.slow_reads = true;
  const readPart = () => Promise.reject(new PhxError('LOG_CORRUPT', 'the entry is damaged'));
  Object.assign(store.queues.context.options, { readPart });
  t.deepEqual(bodiesOf(await receive()), ['payment']);
});
