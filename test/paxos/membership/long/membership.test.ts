/** Resizes a store over real sockets and files. The tests are serial because they wait for many fsyncs. */
import { rmSync } from 'node:fs';
import test from 'ava';
import { until } from '../../../support/waiting.js';
import { votes } from '../../node_cluster.js';
import { allHave, membersAt, requestRole, rollingRestart, setRole, threeVotersOf } from '../membership_setup.js';

const GROUPS = 4;

test.serial('a store grows from three to five replicas and shrinks again, only on request', async (t) => {
  const store = await threeVotersOf(t, 5, GROUPS);
  await store.start(4, 5);
  await until('the replica has no vote', () => store.at(4).node.not_ready_reason.includes('has no vote'));
  await until('two replicas are joining', () => store.at(1).node.membership.joining_replicas.length === 2);
  t.regex(
    store.at(1).node.membership.config_drift,
    /node 4 is in the configuration, but is not a member of any Paxos group; node 5/,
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

test.serial('each replica of a grown store can lose its disk and rejoin', async (t) => {
  const store = await threeVotersOf(t, 5, GROUPS);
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

test.serial('a new voter learns of its promotion although the leader stops right afterwards', async (t) => {
  const store = await threeVotersOf(t, 5, GROUPS);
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

test.serial('a new voter learns of its promotion although all members that it knows are gone', async (t) => {
  const store = await threeVotersOf(t, 7, GROUPS);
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
