/** A replica that was down while its peers truncated their logs catches up from a checkpoint, despite faults. */
import test, { type ExecutionContext } from 'ava';
import { SHORT_POLL_MS, until, untilFound } from '../../support/waiting.js';
import { assertConverged, LAGGING, limitParts, passAll, withLaggingReplica } from '../catch_up_setup.js';
import type { Filter } from '../replicas.js';

/** Restarts the lagging replica, but drops the log entries that it fetches for its new checkpoint. */
async function withOneFetching(t: ExecutionContext) {
  const cluster = await withLaggingReplica(t);
  cluster.filter = dropValues;
  await cluster.start(LAGGING);
  const { node } = cluster.at(LAGGING);
  await until('the replica fetches entries', () => node.status(0).fetches, SHORT_POLL_MS);
  return { cluster, node, master: await cluster.master() };
}
const dropValues: Filter = (_from, to, received) => {
  return to === LAGGING && received.message.type === 'learn' ? null : received;
};

test.serial('a replica that falls behind a second time catches up again', async (t) => {
  const cluster = await withLaggingReplica(t);
  await cluster.start(LAGGING);
  await cluster.settled();
  await assertConverged(t, cluster);
  await cluster.stop(LAGGING);
  await cluster.addAll(50);
  await cluster.acknowledge(5);
  await cluster.settled();
  await cluster.checkpoint();
  await cluster.start(LAGGING);
  await assertConverged(t, cluster);
});

test.serial(
  'a receiver that crashes while it fetches missing entries starts over, and keeps its Paxos group running meanwhile',
  async (t) => {
    const cluster = await withLaggingReplica(t);
    cluster.filter = dropValues;
    await cluster.start(LAGGING);
    const fetches = /^3 fetching entries for a checkpoint group=0 suspended=false from=\d+ through=\d+/;
    await untilFound('the replica fetches entries', () => cluster.lines.find((line) => fetches.test(line)));
    t.false(cluster.at(LAGGING).node.status(0).is_suspended);
    // How many of its old entries the replica knew to be chosen at start-up depends on timing.
    t.true(cluster.at(LAGGING).machine.lastCursor(0) <= 5, 'the old state stays until all entries have arrived');
    await cluster.crash(LAGGING);
    await cluster.start(LAGGING);
    const { node } = cluster.at(LAGGING);
    t.false(node.status(0).is_suspended);
    cluster.filter = passAll;
    await assertConverged(t, cluster);
  },
);

test.serial(
  'a replica that is fetching missing entries still votes, so another replica can lose its disk',
  async (t) => {
    const { cluster, node, master } = await withOneFetching(t);
    const lost = 3 - master;
    await cluster.stop(lost);
    cluster.wipe(lost);
    await cluster.start(lost);
    // The wiped replica cannot vote, so this needs the vote of the fetching replica.
    await cluster.add();
    await until('the replica reports its lag', () => node.lag_reason.startsWith('catching up'));
    t.true(node.status(0).fetches);
    cluster.filter = passAll;
    await until('the wiped replica is ready', () => cluster.at(lost).node.not_ready_reason === '');
    await assertConverged(t, cluster);
  },
);

test.serial('a leader that lacks entries steps down for a replica that has them', async (t) => {
  const { cluster, node, master } = await withOneFetching(t);
  await cluster.stop(3 - master);
  // Drop heartbeats to the lagging replica and pre-vote replies to the master, so only the lagging one can be elected.
  cluster.filter = (from, to, received) => {
    const { type } = received.message;
    const lost = to === LAGGING ? type === 'heartbeat' : type === 'pre_vote_reply';
    return lost ? null : dropValues(from, to, received);
  };
  await until('the lagging replica leads', () => node.status(0).role === 'leader', SHORT_POLL_MS);
  cluster.filter = dropValues;
  t.is(await cluster.master(), master);
  t.true(node.status(0).fetches);
});

test.serial('when the sender of a checkpoint crashes, another replica resumes at the same offset', async (t) => {
  const cluster = await withLaggingReplica(t);
  const { filter, received_parts, from } = limitParts(3);
  cluster.filter = filter;
  await cluster.start(LAGGING);
  await until('some parts have arrived', () => received_parts() > 3, SHORT_POLL_MS);
  const sender = from();
  await cluster.crash(sender);
  // Record the parts that arrive, not the requests, because the other replica may already have been asked.
  const offsets: number[] = [];
  cluster.filter = (source, _to, received) => {
    const { message } = received;
    if (message.type !== 'snapshot_part') return received;
    if (source === sender) return null;
    offsets.push(message.offset);
    return received;
  };
  await assertConverged(t, cluster);
  t.is(Math.min(...offsets), 3 * 500);
});

test.serial('a damaged checkpoint part is requested again', async (t) => {
  const cluster = await withLaggingReplica(t);
  let damaged = 0;
  cluster.filter = (_from, to, received) => {
    const { message } = received;
    if (to !== LAGGING || message.type !== 'snapshot_part' || damaged > 0) return received;
    damaged += 1;
    const bytes = Uint8Array.from(message.bytes);
    bytes[7] = (bytes[7] ?? 0) ^ 4;
    return { ...received, message: { ...message, bytes } };
  };
  await cluster.start(LAGGING);
  await assertConverged(t, cluster);
  t.is(damaged, 1);
  t.is(cluster.lines.filter((line) => /received a damaged checkpoint part/.test(line)).length, 1);
});
