/** The table of relays, and their reports. */
import test, { type ExecutionContext } from 'ava';
import { RELAYS_MAX } from '../../../../src/ts/common/queue_api/restore_hold.js';
import { RELAY_EXPIRY_MS, RELAY_RENEWAL_MS } from '../../../../src/ts/store/features/restores/master/relay_reports.js';
import { encodeRelayCommand } from '../../../../src/ts/store/features/restores/state/relay_table.js';
import { like } from '../../../support/like.js';
import { startVirtual } from '../../../support/virtual_store.js';
import { hold, resume } from './fixture.js';

function startRelays(t: ExecutionContext) {
  const virtual = startVirtual(t);
  const { client, run } = virtual;
  return {
    ...virtual,
    report: (id: string, fields: object = {}) =>
      run(client.restore.report(id, { name: id, state: 'sending', ...fields })),
    list: () => run(client.restore.relays()),
    ids: () => [...virtual.store.machine.features(0).relays.keys()],
  };
}

test('a relay costs one write per hour, and a new master knows it without its report', async (t) => {
  const { clock, store, report, list } = startRelays(t);
  await report('shop');
  await report('shop', { state: 'caught_up' });
  t.is(store.log.chosen.length, 1);
  like(t, await list(), [{ id: 'shop', report: { state: 'caught_up' } }]);
  clock.wall_offset_ms += RELAY_RENEWAL_MS;
  await report('shop', { name: 'renamed' });
  t.is(store.log.chosen.length, 2);
  store.checkpoint();
  store.restart();
  like(t, await list(), [{ id: 'shop', name: 'renamed', report: undefined }]);
});

test('a report counts although its renewal cannot be written', async (t) => {
  const { clock, store, report, list } = startRelays(t);
  await report('shop');
  clock.wall_offset_ms += RELAY_RENEWAL_MS;
  store.log.refuse('other');
  await report('shop', { state: 'caught_up' });
  like(t, await list(), [{ report: { state: 'caught_up' } }]);
});

test('a silent relay expires, but not while the cluster is held', async (t) => {
  const { clock, store, client, run, report, ids } = startRelays(t);
  for (const id of ['silent', 'running']) await report(id);
  hold([store]);
  clock.wall_offset_ms += RELAY_EXPIRY_MS + 1;
  await report('running');
  await run(store.log.propose(0, encodeRelayCommand({ expire_before_ms: clock.wall_ms() })));
  await clock.advance(2_000);
  t.deepEqual(ids(), ['silent', 'running']);
  await run(resume(client));
  await clock.advance(2_000);
  t.deepEqual(ids(), ['running']);
  for (const _copy of [1, 2]) await run(client.restore.forgetRelay('running'));
  t.deepEqual(ids(), []);
});

test('a full table evicts the relay that has been silent longest, unless the cluster is held', async (t) => {
  const { clock, store, run, report, list, ids } = startRelays(t);
  for (let number = 0; number < RELAYS_MAX; number += 1) await report(`r${number}`);
  clock.wall_offset_ms += RELAY_RENEWAL_MS;
  await report('r0');
  await report('new');
  t.deepEqual([(await list()).length, ids()[0], ids().slice(-2)], [RELAYS_MAX, 'r2', ['r0', 'new']]);

  hold([store]);
  const known = ids();
  like(t, await t.throwsAsync(report('newer')), { reason: 'no_room' });
  await run(store.log.propose(0, encodeRelayCommand({ put: { id: 'newer' } })));
  t.deepEqual(ids(), known);
});

test('a malformed report is refused', async (t) => {
  const { store, report } = startRelays(t);
  like(t, await t.throwsAsync(report('a/b')), { reason: 'invalid_argument' });
  like(t, await t.throwsAsync(report('shop', { name: 'n'.repeat(1_000) })), { reason: 'invalid_argument' });
  t.deepEqual(store.log.chosen, []);
});
