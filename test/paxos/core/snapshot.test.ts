/**
 * Tests when the Paxos core sends a snapshot instead of log entries, and how it continues after installing one. A
 * `Probe` runs the Paxos core of member 1, and the test plays its peers, disk and clock.
 */
import test from 'ava';
import { acceptAt, ballotOf, configurationOf, EMPTY, entryAt, Probe } from './probe.js';

const next = ballotOf(1, 3);
// `chain` is the running checksum of all applied values, which replicas compare to detect divergence.
const snapshot = { through: 100, chain: 77, configurations: [configurationOf([1, 2, 3])], retained_from: 101 };

test('answers a fetch of trimmed instances with a snapshot', (t) => {
  const probe = new Probe({}, { ...EMPTY, chosen_through: 20, retained_from: 11 });
  probe.receive(2, { type: 'fetch', from: 10, through: 20 });
  t.deepEqual(probe.snapshots, [2]);
  probe.receive(2, { type: 'fetch', from: 11, through: 20 });
  probe.step({ type: 'retained', from: 16 });
  probe.step({ type: 'retained', from: 12 });
  probe.receive(2, { type: 'fetch', from: 15, through: 20 });
  t.deepEqual(probe.snapshots, [2, 2]);
  t.deepEqual(probe.take('learn'), []);
});

test('a snapshot replaces the entries that it covers, and later entries are applied after it', (t) => {
  const probe = new Probe();
  probe.receive(2, acceptAt(ballotOf(1, 2), 1, 'old'));
  probe.receive(3, acceptAt(next, 101, 'above', 101));
  probe.sync();
  probe.step({ type: 'snapshot_installed', snapshot });
  t.is(probe.group.applied_through, 101);
  t.deepEqual(probe.applied, [{ instance: 101, texts: ['above'] }]);
  probe.receive(3, { type: 'fetch', from: 100, through: 101 });
  t.deepEqual(probe.snapshots, [3], 'the local log begins after the snapshot');
});

test('ignores a snapshot of instances that are already applied', (t) => {
  const probe = new Probe({}, { ...EMPTY, chosen_through: 100 });
  probe.step({ type: 'snapshot_installed', snapshot });
  t.is(probe.group.chain, 0);
});

test('a snapshot may end between the applied index and the commit index', (t) => {
  const probe = new Probe();
  for (const instance of [1, 2, 3]) probe.receive(3, acceptAt(next, instance, `${instance}`, instance));
  t.is(probe.group.chosen_through, 3);
  probe.step({ type: 'snapshot_installed', snapshot: { ...snapshot, through: 2 } });
  t.is(probe.group.applied_through, 2);
  probe.sync();
  t.deepEqual(probe.applied, [{ instance: 3, texts: ['3'] }]);
});

test('a leader steps down and times out its proposals when a snapshot covers them', (t) => {
  const probe = new Probe();
  probe.lead();
  probe.propose(1, 'a');
  probe.step({ type: 'snapshot_installed', snapshot });
  t.deepEqual(probe.refused, ['1 PROPOSE_TIMEOUT']);
  // The snapshot may contain values that a higher ballot chose instead of this leader's proposals. If the replica kept
  // leading, it would announce those instances as chosen, and its followers would apply its proposals by mistake.
  t.is(probe.group.role, 'follower');
});

test('a snapshot installs its configuration', (t) => {
  const probe = new Probe();
  const configuration = { ...configurationOf([2, 3, 4]), chosen_at: 30, from: 94 };
  probe.step({ type: 'snapshot_installed', snapshot: { ...snapshot, configurations: [configuration] } });
  t.deepEqual(probe.group.configurations, [configuration]);
  probe.pass(3_000);
  t.is(probe.group.role, 'follower', 'it is not in the new configuration');
});

test('a snapshot times out each proposal that it covers once, and a later one can still be chosen', (t) => {
  const probe = new Probe();
  const ballot = probe.lead();
  for (const id of [1, 2, 3]) probe.propose(id, 'a', probe.now_ms + 100);
  probe.sync();
  probe.step({ type: 'snapshot_installed', snapshot: { ...snapshot, through: 2 } });
  t.deepEqual(probe.refused, ['1 PROPOSE_TIMEOUT', '2 PROPOSE_TIMEOUT']);
  probe.receive(3, { type: 'learn', entries: [entryAt(3, ballot, 'a')] });
  t.deepEqual(probe.answered, [3]);
  probe.pass(200);
  t.is(probe.refused.length, 2);
});

test('a snapshot below the commit index drops the configurations whose instances it covers', (t) => {
  const newer = { ...configurationOf([1, 3, 4]), from: 3 };
  const probe = new Probe({}, { ...EMPTY, configurations: [...EMPTY.configurations, newer] });
  for (const instance of [1, 2, 3]) probe.receive(3, acceptAt(next, instance, 'a', instance));
  probe.step({ type: 'snapshot_installed', snapshot: { ...snapshot, through: 2, configurations: [newer] } });
  t.deepEqual(probe.group.configurations, [newer]);
});
