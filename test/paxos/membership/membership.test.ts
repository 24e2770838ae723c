/** Resizes a store over real sockets and files. The tests are serial because they wait for many fsyncs. */
import { rmSync } from 'node:fs';
import test from 'ava';
import type { TargetRole } from '../../../src/ts/paxos/membership/reconfigure.js';
import { fullTest, IS_FULL } from '../../support/tiers.js';
import { until } from '../../support/waiting.js';
import { type Cluster, cluster, votes } from '../node_cluster.js';

const GROUPS = IS_FULL ? 4 : 2;

/**
 * Sends one request to each running replica. Returns whether all groups are done, and the reasons why any groups are
 * not.
 */
async function requestRole(
  store: Cluster,
  replica: number,
  target: TargetRole,
): Promise<{ done: boolean; reason: string }> {
  const done = new Set<number>();
  const reason = new Set<string>();
  for (const { node } of store.running.values()) {
    for (const [group, outcome] of await node.membership.reconfigure(replica, target)) {
      if (outcome.type === 'done') done.add(group);
      if (outcome.type === 'waits' || outcome.type === 'refused') reason.add(outcome.reason);
    }
  }
  return { done: done.size === store.groups, reason: [...reason].join('; ') };
}

/** Repeats the request until all groups are done. */
async function setRole(store: Cluster, replica: number, target: TargetRole): Promise<void> {
  await until('the change is done', async () => (await requestRole(store, replica, target)).done);
}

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

/** Each group's members as replica numbers in the form "voters/learners", such as "123/5". */
function membersAt(store: Cluster, replica: number): string[] {
  return store.at(replica).node.membership.newest.map(({ members }) => {
    const of = (role: string): string[] =>
      members.flatMap(({ id, role: actual }) => (actual === role ? [String(((id - 1) % 16) + 1)] : [])).sort();
    return `${of('voter').join('')}/${of('learner').join('')}`;
  });
}

async function allHave(store: Cluster, members: string, replicas = [...store.running.keys()]): Promise<void> {
  for (const replica of replicas) {
    await until('all groups have these members', () => membersAt(store, replica).every((found) => found === members));
  }
}

/** Restarts the replicas one at a time, each with `configured` replicas in its configuration. */
async function rollingRestart(store: Cluster, configured: number, ...replicas: number[]): Promise<void> {
  store.configured = configured;
  for (const replica of replicas) {
    await store.stop(replica);
    await store.propose(`without ${replica}`);
    await store.start(replica);
    await votes(store, replica);
  }
}

/** Starts a store of three voters whose configuration lists `configured` replicas. */
async function threeVotersOf(t: Parameters<typeof cluster>[0], configured: number): Promise<Cluster> {
  const store = await cluster(t, configured);
  store.groups = GROUPS;
  store.configured = 3;
  await store.start(1, 2, 3);
  await store.propose('first');
  await rollingRestart(store, configured, 1, 2, 3);
  return store;
}

fullTest('a store grows from three to five replicas and shrinks again, only on request', async (t) => {
  const store = await threeVotersOf(t, 5);
  await store.start(4, 5);
  await until('the replica has no vote', () => store.at(4).node.not_ready_reason.includes('has no vote'));
  await until('two replicas are joining', () => store.at(1).node.membership.joining_replicas.length === 2);
  t.regex(
    store.at(1).node.membership.config_drift,
    /replica 4 is in the configuration, but is not a member of any Paxos group; replica 5/,
  );
  await store.propose('unasked');
  t.deepEqual(new Set(membersAt(store, 1)), new Set(['123/']));

  await setRole(store, 5, 'learner');
  await allHave(store, '123/5', [1, 2, 3, 5]);
  t.false(store.at(5).node.votes);
  await setRole(store, 4, 'voter');
  await setRole(store, 5, 'voter');

  // Five voters can spare two from the moment at which the request is done.
  await store.stop(1, 2);
  await store.propose('the other three');
  await store.start(1, 2);
  await votes(store, 1);
  await votes(store, 2);
  await allHave(store, '12345/');
  t.is(store.at(4).node.membership.config_drift, '');

  for (const replica of [5, 4]) {
    await setRole(store, replica, 'none');
    await until('the replica has no vote', () => !store.at(replica).node.votes);
  }
  await store.stop(4, 5);
  await rollingRestart(store, 3, 1, 2, 3);
  await allHave(store, '123/');
  t.is(store.at(1).node.membership.config_drift, '');
  await store.stop(1);
  await store.propose('two of three');
  const applied = store.at(2).recorder.applied;
  await until('all values are applied', () => store.at(3).recorder.applied.length === applied.length);
  t.deepEqual(store.at(3).recorder.applied, applied);
  t.is(applied.at(-1), 'two of three');
});

fullTest('each replica of a grown store can lose its disk and rejoin', async (t) => {
  const store = await threeVotersOf(t, 5);
  for (const replica of [4, 5]) {
    await store.start(replica);
    await setRole(store, replica, 'voter');
    await votes(store, replica);
  }
  for (const lost of [1, 4, 2, 3, 5]) {
    await store.stop(lost);
    rmSync(store.folderOf(lost), { recursive: true });
    await store.start(lost);
    await votes(store, lost);
  }
  await allHave(store, '12345/');
  await store.stop(3, 4);
  await store.propose('last');
  for (const replica of [1, 5]) {
    await until('the last is applied', () => store.at(replica).recorder.applied.at(-1) === 'last');
  }
  t.deepEqual(store.at(5).recorder.applied, store.at(1).recorder.applied);
});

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
    t.regex(
      store.at(lost).node.membership.config_drift,
      /^this replica is not in the configuration, so it does not lead/,
    );
    const [one = 0, other = 0] = others;
    t.is(store.at(one).node.membership.config_drift, `replica ${lost} is a member, but is not in the configuration`);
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

fullTest('a new voter learns of its promotion although the leader stops right afterwards', async (t) => {
  const store = await threeVotersOf(t, 5);
  // Find the leader now, because a stall after the promotion can make the new voter itself the leader.
  const leader = await store.master();
  await store.start(4);
  await until('all groups have chosen the promotion', async () => {
    await requestRole(store, 4, 'voter');
    return [1, 2, 3].some((replica) => membersAt(store, replica).every((members) => members === '1234/'));
  });
  await store.stop(leader);
  await store.propose('with the new one');
  await until('the last is applied', () => store.at(4).recorder.applied.at(-1) === 'with the new one');
  t.true(store.at(4).node.votes);
});

fullTest('a new voter learns of its promotion although all members that it knows are gone', async (t) => {
  const store = await threeVotersOf(t, 7);
  await store.start(4);
  await setRole(store, 4, 'learner');
  await allHave(store, '123/4');
  const { node } = store.at(4);
  await until('the learner has caught up', () =>
    node.membership.newest.every(({ from }, group) => node.appliedThrough(group) >= from),
  );
  // The learner still reports its progress, so it can be promoted, but it receives no further value.
  const receive = node.router.receive.bind(node.router);
  node.router.receive = (peer, received) => {
    if (received.message.type === 'heartbeat') receive(peer, received);
  };
  await until('all groups have chosen the promotion', async () => {
    await requestRole(store, 4, 'voter');
    return membersAt(store, 1).every((members) => members === '1234/');
  });
  await store.stop(4);
  await store.start(5, 6, 7);
  for (const replica of [5, 6, 7]) await setRole(store, replica, 'voter');
  for (const replica of [1, 2, 3]) await setRole(store, replica, 'none');
  await allHave(store, '4567/', [5, 6, 7]);
  await store.stop(1, 2, 3, 7);
  await until('no group has a leader', () =>
    [...store.running.values()].every((each) =>
      [...Array(store.groups).keys()].every((group) => each.node.status(group).role !== 'leader'),
    ),
  );

  await store.start(4);
  await store.propose('with the new one');
  await until('the last is applied', () => store.at(4).recorder.applied.at(-1) === 'with the new one');
  t.true(store.at(4).node.votes);
});
