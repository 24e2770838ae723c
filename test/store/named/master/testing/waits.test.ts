/** The pages of pending waits, and the steps in which they are skipped. */
import test, { type ExecutionContext } from 'ava';
import { MASTER_LIMITS } from '../../../../../src/ts/store/host/limits.js';
import { NamedQueues } from '../../../../../src/ts/store/host/named_queues.js';
import { like } from '../../../../support/like.js';
import { startMaster } from '../fixture.js';

/** A master whose pages end after two messages, with three messages in flight. */
async function startWithSmallPages(t: ExecutionContext) {
  const master = await startMaster(t);
  const limits = { ...MASTER_LIMITS, listed_waits_max: 2 };
  master.cluster.createQueues = (_store, options) => new NamedQueues({ ...options, limits });
  master.store.restart();
  await master.send('a', 'b', 'c');
  await master.receive();
  return master;
}

test('a page ends once it has examined its limit of messages, even if none of them waits', async (t) => {
  const { call } = await startWithSmallPages(t);
  t.deepEqual(await call('ListWaits', {}), { waits: [], next: 3 });
  t.deepEqual(await call('ListWaits', { from: 3 }), { waits: [], next: 0 });
});

for (const is_last of [false, true]) {
  test(`a repeated step says that its first attempt was ${is_last ? '' : 'not '}the last step`, async (t) => {
    const { call, stamp } = await startMaster(t);
    const [waits, change] = [[{ id: 1 }], stamp()];
    await call('SkipWaits', { waits, is_last, change });
    like(t, await call('SkipWaits', { waits, is_last: !is_last, change }), { is_repeated: true, is_last });
  });
}
