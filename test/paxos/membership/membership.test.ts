/** Resizes a store over real sockets and files. The tests are serial because they wait for many fsyncs. */
import { rmSync } from 'node:fs';
import test from 'ava';
import type { TargetRole } from '../../../src/ts/paxos/membership/reconfigure.js';
import { until } from '../../support/waiting.js';
import { type Cluster, cluster, votes } from '../node_cluster.js';
import { allHave, requestRole, setRole, threeVotersOf } from './membership_setup.js';

/** Repeats the request until it is blocked for the expected reason. */
async function expectBlocked(store: Cluster, replica: number, target: TargetRole, expected: RegExp): Promise<void> {
  await until('the reason is the expected one', async () =>
    expected.test((await requestRole(store, replica, target)).reason),
  );
}

/** Waits until the leader of each group considers a replica unreachable. */
async function untilUnreachable(store: Cluster, replica: number): Promise<void> {
  for (const group of Array(store.groups).keys()) {
    await until('the leader considers the replica unreachable', () => {
      const successors = [...store.running.values()].flatMap(({ node }) => node.leader_transfers.successors(group));
      return successors.some((successor) => successor.replica === replica && !successor.is_eligible);
    });
  }
}

test.serial('does not start a change that could leave a group without a majority', async (t) => {
  const store = await threeVotersOf(t, 5);
  await store.start(4);
  await setRole(store, 4, 'learner');
  await store.stop(3);
  await untilUnreachable(store, 3);
  await expectBlocked(store, 4, 'voter', /only 2 of 3 voters are reachable/);
  await expectBlocked(store, 2, 'none', /of 3 voters are reachable/);
  await store.propose('still served');
  await store.start(3);
  await votes(store, 3);
  await setRole(store, 4, 'voter');
  await expectBlocked(store, 4, 'learner', /replica 4 is a voter: remove it/);
  // An unreachable voter can be removed.
  await store.stop(2);
  await setRole(store, 2, 'none');
  await allHave(store, '134/');
  await store.propose('without it');
  await store.start(2);
  await until('the replica has no vote', () => !store.at(2).node.votes);
  await setRole(store, 2, 'voter');
  await votes(store, 2);
  await allHave(store, '1234/');
  const { applied } = store.at(1).recorder;
  await until('all values are applied', () => store.at(2).recorder.applied.length === applied.length);
  t.deepEqual(store.at(2).recorder.applied, applied);
});

test.serial(
  'a member that is dropped from the configuration stops leading, keeps voting and is reported',
  async (t) => {
    const store = await cluster(t);
    await store.start(1, 2, 3);
    await store.propose('first');
    const lost = await store.master();
    const rest = store.replicas.filter(({ id }) => id !== lost);
    for (const { node } of store.running.values()) node.membership.configure(rest);
    const others = rest.map(({ id }) => id);
    const leads = (replica: number): boolean => store.at(replica).node.mastership(0).role === 'master';
    await until('another replica leads', () => others.some(leads));
    t.regex(store.at(lost).node.membership.config_drift, /^this node is not in the configuration, so it does not lead/);
    const [one = 0, other = 0] = others;
    t.is(store.at(one).node.membership.config_drift, `node ${lost} is a member, but is not in the configuration`);
    // The unlisted replica still votes, so it makes a majority with one listed replica, which then leads.
    await store.stop(other);
    await store.propose('second');
    t.true(leads(one));
    await store.start(other);
    await votes(store, other);
    for (const { node } of store.running.values()) node.membership.configure(store.replicas);
    t.is(store.at(lost).node.membership.config_drift, '');
    await store.stop(one);
    await store.propose('third');
  },
);

test.serial('peers connect to a replica at its new configured address', async (t) => {
  const store = await cluster(t, 4);
  store.configured = 3;
  await store.start(1, 2, 3);
  await store.propose('first');
  await store.stop(3);
  rmSync(store.folderOf(3), { recursive: true });
  const elsewhere = store.replicas[3]?.paxos_port ?? 0;
  store.replicas = store.replicas.map((replica) =>
    replica.id === 3 ? { ...replica, paxos_port: elsewhere } : replica,
  );
  for (const replica of [1, 2]) store.at(replica).node.membership.configure(store.replicas.slice(0, 3));
  await store.start(3);
  await votes(store, 3);
  await store.stop(1);
  await store.propose('second');
  await until('both are applied', () => store.at(3).recorder.applied.length === 2);
  t.deepEqual(store.at(3).recorder.applied, ['first', 'second']);
});
