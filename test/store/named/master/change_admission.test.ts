/** Which answers to administrative changes a master records. */
import test from 'ava';
import { PhxError } from '../../../../src/ts/errors.js';
import { complete } from '../../../../src/ts/protocol/complete.js';
import { hasRecordForGroup } from '../../../../src/ts/store/host/changes/change_admission.js';
import { like } from '../../../support/like.js';
import { MIB } from '../../../support/virtual_store.js';
import { assertRefused } from '../shared_store.js';
import { callService, startMaster } from './fixture.js';
import { BUSY_LOG, recordCommands } from './methods/fixture.js';

test('a full disk spends nothing on the record of a refusal', async (t) => {
  const { store, call, stamp } = await startMaster(t);
  store.reserve_bytes = MIB;
  const commands = recordCommands(store);
  await assertRefused(t, call('DeleteSchedule', { name: 'unknown', change: stamp() }), 'schedule_not_found');
  t.deepEqual(commands, []);
});

test('the refusal of a change without a stamp is not recorded', async (t) => {
  const { store, call } = await startMaster(t);
  const commands = recordCommands(store);
  await assertRefused(t, call('DeleteSchedule', { name: 'unknown' }), 'schedule_not_found');
  t.deepEqual(commands, []);
});

test('a change that a busy log has refused succeeds when it is repeated', async (t) => {
  const { store, send, call, stamp } = await startMaster(t);
  await send('a');
  const change = stamp();
  store.log.intercept = () => {
    store.log.refuse(null);
    throw new PhxError('PROPOSE_FAST_REJECT', 'the log is overloaded');
  };
  await t.throwsAsync(call('CancelMessage', { id: 1, change }), BUSY_LOG);
  like(t, await call('CancelMessage', { id: 1, change }), { count: 1 });
});

test('two concurrent attempts of a change both get the answer of the one that is applied first', async (t) => {
  const { begin, run, stamp } = await startMaster(t);
  const attempts = [3, 5].map((count) => begin('RecordRemoval', { removal: { count }, change: stamp() }));
  like(t, await run(Promise.all(attempts)), [{ count: 3 }, { count: 3 }]);
});

test('a change of a group that the partition lacks is refused without a command', async (t) => {
  const { store, target, run, stamp } = await startMaster(t);
  const commands = recordCommands(store);
  const purge = callService(store, 'PurgeGroup', { ...target, group_id: 9 }, { change: stamp() });
  await assertRefused(t, run(purge), 'unavailable', /being created/);
  t.deepEqual(commands, []);
});

test('a change has no further step in a partition that has been deleted', async (t) => {
  const { store, client, target, call, run, stamp } = await startMaster(t);
  const change = stamp();
  const hasRecord = () => hasRecordForGroup(store.queues.context, complete('QueueTarget', target), change, 'purge');
  await call('PurgeGroup', { change });
  t.true(hasRecord());
  await run(client.catalog.deleteQueue('jobs'));
  t.false(hasRecord());
});
