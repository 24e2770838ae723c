import { once } from 'node:events';
import { connect } from 'node:net';
import test from 'ava';
import { PhxError } from '../../src/ts/errors.js';
import { DEFAULT_CORE_OPTIONS } from '../../src/ts/paxos/core/types.js';
import { encodeHello } from '../../src/ts/paxos/transport/handshake.js';
import { until, untilFound } from '../support/patience.js';
import { all, cluster, POISON } from './node_cluster.js';
import { HOST, reportOf } from './transport/sockets.js';

/** For tests that keep to one master: a busy machine must neither cost it its lease, nor make it give way. */
const PATIENT_CORE = { ...DEFAULT_CORE_OPTIONS, lease_ms: 10_000, lease_margin_ms: 500, fetch_timeout_ms: 2_000 };

test('what is proposed is applied by all, in one order', async (t) => {
  const three = await cluster(t);
  three.core = PATIENT_CORE;
  await three.start(...all);
  const texts = Array.from({ length: 200 }, (_, index) => `command ${index}`);
  const { node } = three.at(await three.master());
  const applied = await Promise.all(texts.map((text) => node.propose(0, [Buffer.from(text)])));
  t.deepEqual(
    applied.map(({ result }) => result),
    texts.map((_, index) => index + 1),
    'each proposer gets its own result',
  );
  for (const replica of all) {
    const { recorder } = three.at(replica);
    await until('all is applied', () => recorder.applied.length === texts.length);
    t.deepEqual(recorder.applied, texts);
  }
});

test('two of three go on without the master, and it catches up when it is back', async (t) => {
  const three = await cluster(t);
  await three.start(...all);
  await three.propose('one');
  const first = await three.master();
  await three.stop(first);
  await three.propose('two');
  t.not(await three.master(), first);
  await three.start(first);
  const { recorder } = three.at(first);
  await until('two are applied', () => recorder.applied.length >= 2);
  t.deepEqual(recorder.applied, ['one', 'two']);
});

test('everything is there again after all were stopped', async (t) => {
  const three = await cluster(t);
  await three.start(...all);
  for (const text of ['a', 'b', 'c']) await three.propose(text);
  await three.stop(...all);
  await three.start(...all);
  await three.propose('d');
  const { node, recorder } = three.at(await three.master());
  t.deepEqual(recorder.applied, ['a', 'b', 'c', 'd']);
  const value = await node.value(0, node.appliedThrough(0));
  t.true(Buffer.from(value).includes('d'));
});

test('behind a checkpoint the log is gone, and all were started again from it', async (t) => {
  const three = await cluster(t);
  await three.start(...all);
  for (const text of ['a', 'b', 'c']) await three.propose(text);
  for (const replica of all) {
    const { node, log, recorder } = three.at(replica);
    await until('three are applied', () => recorder.applied.length === 3);
    t.true((await node.checkpoint()) >= 1);
    const { checkpoint, first_retained } = node.status(0);
    t.is(checkpoint, node.appliedThrough(0));
    t.is(first_retained, checkpoint + 1);
    t.is(log.bounds(0), null);
  }
  await three.propose('d');
  await three.stop(...all);
  await three.start(...all);
  await three.propose('e');
  const { recorder } = three.at(await three.master());
  t.deepEqual(recorder.applied, ['a', 'b', 'c', 'd', 'e']);
});

test('a replica that needs what the log no longer has gets a checkpoint, and goes on behind it', async (t) => {
  const three = await cluster(t);
  await three.start(...all);
  await three.propose('a');
  await three.stop(3);
  for (const text of ['b', 'c']) await three.propose(text);
  for (const replica of [1, 2]) {
    const { node, recorder } = three.at(replica);
    await until('three are applied', () => recorder.applied.length === 3);
    await node.checkpoint();
  }
  await three.start(3);
  await three.propose('d');
  const { node, recorder } = three.at(3);
  await until('four are applied', () => recorder.applied.length === 4);
  t.deepEqual(recorder.applied, ['a', 'b', 'c', 'd']);
  t.regex(three.infos.join('\n'), /group \d: goes on behind the checkpoint of instance \d+/);
  t.is(node.status(0).first_retained, node.status(0).checkpoint + 1);
  // It has a vote again.
  await three.stop(
    await untilFound('one is not master', () => [1, 2].find((id) => three.at(id).node.mastership(0).role !== 'master')),
  );
  await three.propose('e');
  await until('five are applied', () => recorder.applied.length === 5);
});

test('a replica that has just gone is no fit successor, however long its lease grants run', async (t) => {
  const three = await cluster(t);
  three.core = { ...DEFAULT_CORE_OPTIONS, lease_ms: 60_000, lease_margin_ms: 3_000 };
  await three.start(...all);
  await three.propose('a');
  const master = await three.master();
  const { leader_transfers } = three.at(master).node;
  // One of the two others at least: in a race of two candidates the third may have granted its lease to the loser.
  const gone = await untilFound(
    'a successor is fit',
    () => leader_transfers.successors(0).find(({ is_eligible }) => is_eligible)?.replica,
  );
  const isFit = (): boolean =>
    leader_transfers.successors(0).some(({ replica: place, is_eligible }) => place === gone && is_eligible);
  await three.stop(gone);
  await until('it is not fit', () => !isFit());
  t.true(
    leader_transfers.successors(0).some(({ replica: place }) => place === gone),
    'it is still a member',
  );
  t.false(await leader_transfers.transfer(0, 99), 'nobody is at that place');
});

test('a master knows when the disks of a majority are full', async (t) => {
  const three = await cluster(t);
  three.core = PATIENT_CORE;
  const full = new Set<number>();
  three.logOf = (replica, log) =>
    new Proxy(log, {
      get: (target, key) => {
        if (key === 'low_on_space') return full.has(replica);
        const value: unknown = Reflect.get(target, key);
        return typeof value === 'function' ? value.bind(target) : value;
      },
    });
  await three.start(...all);
  const master = await three.master();
  const { node } = three.at(master);
  const [one = 0, other = 0] = all.filter((replica) => replica !== master);
  full.add(one);
  await three.propose('a');
  // The room of the other one counts only while its answers to heartbeats are fresh.
  await until('there is space', () => node.router.hasSpace(0));
  full.add(other);
  await until('there is no space', () => !node.router.hasSpace(0));
  full.delete(one);
  await until('there is space', () => node.router.hasSpace(0));
  full.add(master);
  t.false(node.router.hasSpace(0));
  full.delete(master);
  t.true(node.router.hasSpace(0));
  // The room of a replica that is away is no use.
  await three.stop(one);
  await until('there is no space', () => !node.router.hasSpace(0));
});

test('a node whose checkpoint fails stops', async (t) => {
  const three = await cluster(t);
  three.failures_expected = 1;
  await three.start(...all);
  await three.propose('a');
  const { node, recorder } = three.at(1);
  await until('one is applied', () => recorder.applied.length === 1);
  recorder.snapshot = () => {
    throw new Error('cannot be written');
  };
  t.is(await node.checkpoint(), 0);
  t.is(three.failures[0]?.message, 'cannot be written');
  t.deepEqual(node.mastership(0), { role: 'unknown' });
});

test('a master hands over on request: another one leads before its lease is over, and it goes on as a follower', async (t) => {
  const three = await cluster(t);
  // Longer than a test waits; and long enough for a successor that is held up, before anybody else stands.
  const waits = { lease_ms: 60_000, lease_margin_ms: 3_000, transfer_timeout_ms: 60_000, election_timeout_ms: 5_000 };
  three.core = { ...DEFAULT_CORE_OPTIONS, ...waits };
  await three.start(...all);
  await three.propose('one');
  const first = await three.master();
  const { node, recorder } = three.at(first);
  // A group that nobody leads yet might be its own later.
  await until('both groups have a master', () => {
    const nodes = [...three.running.values()].map((running) => running.node);
    return [0, 1].every((group) => nodes.some((any) => any.mastership(group).role === 'master'));
  });
  t.true((await node.leader_transfers.transferAll()) >= 1);
  t.not(await three.master(), first);
  t.is(node.mastership(0).role, 'follower');
  await three.propose('two');
  await until('two are applied', () => recorder.applied.length === 2);
  t.is(await node.leader_transfers.transferAll(), 0, 'it leads nothing any more');
});

test('one of three serves nothing and says so', async (t) => {
  const three = await cluster(t);
  await three.start(...all);
  await three.propose('kept');
  await three.stop(2, 3);
  const { node } = three.at(1);
  await until('it is master no more', () => node.mastership(0).role !== 'master');
  await until('the lack of a master is told', () => three.masterless.includes(1));
  const error = await t.throwsAsync(node.propose(0, [Buffer.from('refused')]), { instanceOf: PhxError });
  t.true(['NO_MASTER', 'NOT_MASTER', 'PROPOSE_TIMEOUT'].includes(error.code), error.code);
});

test('one turn may bring more than a segment of the log holds', async (t) => {
  const three = await cluster(t);
  // Two replicas lead five groups, so one of them leads three: 4.5 MiB at once, a segment has 4, as a 16th of the usual sizes.
  three.groups = 5;
  three.segment_bytes = 4 * 1024 * 1024;
  three.limits = { ...three.limits, batch_bytes_max: 512 * 1024 };
  three.core = { ...DEFAULT_CORE_OPTIONS, window_max: 64, lease_ms: 2_000, heartbeat_ms: 400 };
  await three.start(...all);
  await three.propose('formed');
  await three.stop(3);
  const leaders = await untilFound('all groups have a master', () => {
    const found = [0, 1, 2, 3, 4].map((group) =>
      [1, 2].find((id) => three.at(id).node.mastership(group).role === 'master'),
    );
    return found.every((id) => id !== undefined) ? found : undefined;
  });
  const large = Buffer.alloc(64 * 1024, 'x');
  const proposals = leaders.flatMap((id, group) =>
    Array.from({ length: 24 }, () => three.at(id ?? 0).node.propose(group, [large])),
  );
  // On a busy machine so many bytes may cost a lease and with it time, but neither the process nor the data.
  for (const outcome of await Promise.allSettled(proposals)) {
    if (outcome.status === 'rejected') t.true(outcome.reason instanceof PhxError && outcome.reason.retryable);
  }
  await three.propose('small');
  const { recorder } = three.at(await three.master());
  t.true(recorder.applied.includes('small'));
});

test('a master whose machine slept is none until its lease was renewed', async (t) => {
  const three = await cluster(t);
  await three.start(...all);
  const { node } = three.at(await three.master());
  // Seen from inside: the wall clock is an hour further, the monotonic one is not.
  three.wall_ahead_ms = 3_600_000;
  t.not(node.mastership(0).role, 'master');
  t.regex(three.warnings.join('\n'), /the wall clock jumped by (?:3600|3599)\d{3} ms/);
  await three.propose('after the jump');
  t.pass();
});

test('a proposal that waits when the node closes is rejected', async (t) => {
  const three = await cluster(t);
  await three.start(...all);
  const { node } = three.at(await three.master());
  const proposal = node.propose(0, [Buffer.from('late')]);
  const rejected = t.throwsAsync(proposal, { code: 'CLOSED' });
  await node.close();
  await rejected;
  await t.throwsAsync(node.propose(0, [Buffer.from('later')]), { code: 'CLOSED' });
});

test('a replica whose state machine fails says nothing any more', async (t) => {
  // Alone: with others, one that takes over the lease would be the first to apply it, and to fail.
  const one = await cluster(t, 1);
  one.failures_expected = 1;
  await one.start(1);
  const { node } = one.at(await one.master());
  await t.throwsAsync(node.propose(0, [POISON]), { code: 'CLOSED' });
  t.is(one.failures[0]?.message, 'cannot be applied');
  t.not(node.mastership(0).role, 'master');
  await t.throwsAsync(node.propose(0, [Buffer.from('later')]), { code: 'CLOSED' });
});

test('a replica of another cluster, with another number of groups or an unknown number is turned away', async (t) => {
  const three = await cluster(t);
  await three.start(1);
  const [first] = three.replicas;
  for (const [change, reason] of [
    [{ cluster: 'other/store/1' }, /other\/store\/1/],
    [{ groups: 7 }, /7/],
    [{ from: 9 }, /9/],
    [{ to: 2 }, /2/],
    [{ replicas: 5 }, /5/],
  ] as const) {
    const socket = connect(first?.paxos_port ?? 0, HOST);
    const hello = { cluster: 'test/store/1', from: 2, to: 1, groups: 2, replicas: 3, report: reportOf(2) };
    socket.write(encodeHello({ ...hello, ...change }));
    const chunks: Buffer[] = [];
    socket.on('data', (chunk: Buffer) => chunks.push(chunk));
    await once(socket, 'close');
    const answer = Buffer.concat(chunks);
    t.is(answer[0], 0, 'refused');
    t.regex(answer.toString('utf8', 1), reason);
  }
});

test('a stranger on the paxos port is turned away at once', async (t) => {
  const three = await cluster(t);
  await three.start(1);
  const socket = connect(three.replicas[0]?.paxos_port ?? 0, HOST);
  socket.on('data', () => undefined);
  socket.write('POST / HTTP/1.0\r\n\r\n');
  await t.notThrowsAsync(once(socket, 'close'));
});
