import test from 'ava';
import { Counts, UNATTENDED_MS } from '../../../src/ts/gateway/cluster/counts.js';
import { healthOf, LAG_MAX } from '../../../src/ts/gateway/cluster/health.js';
import { History, IDLE, SAMPLES_MAX } from '../../../src/ts/gateway/cluster/history.js';
import type { NodeJson } from '../../../src/ts/gateway/cluster/schemas.js';
import { sharedCall } from '../../../src/ts/gateway/cluster/shared_call.js';
import { decode, encode, type GroupStats, type PartitionTotals } from '../../../src/ts/protocol/messages.js';

function partition(queue: string, queue_uid: number, sent: number, stats: Partial<GroupStats> = {}): PartitionTotals {
  const groups = [{ name: 'default', deliverable: (stats.ready ?? 0) > 0, stats: { group_id: 1, ...stats } }];
  return decode('PartitionTotals', encode('PartitionTotals', { queue, queue_uid, queue_id: 7, sent, groups }));
}

test('traffic excludes what came before the first report, and includes all of a new queue', async (t) => {
  const counts = new Counts();
  await counts.update(1, 0, [partition('old', 1, 500, { acknowledged: 400 })]);
  await counts.update(1, 0, [partition('old', 1, 510, { acknowledged: 403, failed: 2 }), partition('new', 2, 5)]);
  const { total, queues } = counts.takeTraffic();
  t.deepEqual(total, { sent: 15, acknowledged: 3, failed: 2 });
  t.deepEqual(queues.get('new'), { sent: 5, acknowledged: 0, failed: 0 });
  t.deepEqual(counts.takeTraffic().total, { sent: 0, acknowledged: 0, failed: 0 });
});

test('neither a deleted queue nor a silent master distorts the traffic', async (t) => {
  const counts = new Counts();
  await counts.update(1, 0, [partition('deleted', 1, 900), partition('kept', 2, 10)]);
  await counts.update(1, 1, [partition('silent', 3, 700, { ready: 4 })]);
  await counts.update(1, 0, [partition('kept', 2, 12)]);
  t.is(counts.takeTraffic().total.sent, 2);
  t.deepEqual([...(await counts.summarize(0)).queues.keys()], ['kept', 'silent']);
  await counts.update(1, 1, [partition('silent', 3, 701)]);
  t.is(counts.takeTraffic().total.sent, 1);
});

test('a partition that two pubs share counts for each of them, and once in the totals', async (t) => {
  const counts = new Counts();
  await counts.update(1, 0, []);
  await counts.update(1, 0, [partition('pub-1', 0, 6, { ready: 6 }), partition('pub-2', 0, 6, { ready: 6 })]);
  const [traffic, current] = [counts.takeTraffic(), await counts.summarize(0)];
  t.deepEqual([traffic.total.sent, traffic.queues.get('pub-2')?.sent], [6, 6]);
  t.deepEqual([current.total.ready, current.queues.get('pub-2')?.ready], [6, 6]);
});

test('a group is unattended while its messages wait and no worker takes or holds any', async (t) => {
  const counts = new Counts();
  const unattended = async (now_ms: number, stats: Partial<GroupStats>) => {
    await counts.update(1, 0, [partition('jobs', 1, 9, { ready: 5, ...stats })]);
    return (await counts.summarize(now_ms * UNATTENDED_MS)).queues.get('jobs')?.unattended_groups;
  };
  t.deepEqual(await unattended(0, { oldest_ready_age_ms: UNATTENDED_MS }), ['default']);
  t.deepEqual(await unattended(1, { received: 1 }), []);
  t.deepEqual(await unattended(2, { received: 1 }), ['default']);
  t.deepEqual(await unattended(3, { received: 1, in_flight: 1 }), []);
  t.deepEqual(await unattended(4, { received: 1, ready: 0 }), []);
});

test('the time in which a master is silent does not make its groups unattended', async (t) => {
  const counts = new Counts();
  const unattended = async (now_ms: number, paxos_groups: readonly number[]) => {
    for (const each of paxos_groups) await counts.update(1, each, [partition('jobs', 1, 9, { ready: 5 * each })]);
    return (await counts.summarize(now_ms * UNATTENDED_MS)).queues.get('jobs')?.unattended_groups;
  };
  t.deepEqual(await unattended(0, [0, 1]), []);
  t.deepEqual(await unattended(1, [0]), []);
  // The silent partition has no backlog, but a worker may be busy with it.
  t.deepEqual(await unattended(2, [1]), []);
  t.deepEqual(await unattended(2.5, [0, 1]), []);
  t.deepEqual(await unattended(3.5, [0, 1]), ['default']);
});

test('the history keeps one hour, marks unknown samples, and spends no memory on idle queues', (t) => {
  const history = new History();
  const record = (backlog: number | null, busy = IDLE) =>
    history.record(
      0,
      backlog === null ? null : { ...IDLE, backlog },
      new Map([
        ['idle', IDLE],
        ['busy', busy],
      ]),
    );
  record(1, { ...IDLE, sent_per_s: 0.2 });
  record(null);
  record(3);
  t.deepEqual(history.read().backlog, [1, null, 3]);
  t.deepEqual(history.read(['busy']).sent_per_s, [0.2, null, 0]);
  t.deepEqual(history.read(['idle']).sent_per_s, [0, null, 0]);
  t.is(history.queues, 1);
  for (let sample = 0; sample < SAMPLES_MAX; sample += 1) record(sample);
  t.deepEqual(history.read().backlog, [...Array(SAMPLES_MAX).keys()]);
  t.is(history.queues, 0);
});

test('concurrent callers share one call, and a later caller makes a new one', async (t) => {
  let calls = 0;
  const call = sharedCall(0, async () => ++calls);
  t.deepEqual(await Promise.all([call(), call()]), [1, 1]);
  t.is(await call(), 2);
});

test('the most serious problem of a member decides the health verdict', (t) => {
  const disk = { log_bytes: 0, free_bytes: 2 ** 39, total_bytes: 2 ** 40, full: false };
  const verdict = (masters: (number | null)[], ...changes: Partial<NodeJson>[]) => {
    const nodes = ['a', 'b', 'c'].map((address, index) => {
      return { store_id: 1, address, state: 'ready', role: 'voter', lag: 0, disk, ...changes[index] } as NodeJson;
    });
    const { status, reason } = healthOf(nodes, [{ store_id: 1, masters, feature_level: 2, feature_level_max: 2 }]);
    return `${status}: ${reason}`;
  };
  const [down, full] = [{ state: 'unreachable' } as const, { disk: { ...disk, full: true } }];
  t.is(verdict([1]), 'healthy: All 3 nodes are ready.');
  t.is(verdict([1], { ...down, role: 'none' }), 'healthy: All 2 nodes are ready.');
  t.is(verdict([1], { lag: LAG_MAX + 1 }, down), 'degraded: Node b cannot be reached.');
  t.is(verdict([1], { lag: LAG_MAX + 1 }), 'degraded: Node a is 1001 log entries behind.');
  t.is(
    verdict([1], { disk: { ...disk, free_bytes: 2 ** 30 } }),
    'degraded: Node a has a nearly full disk: free some space, or enlarge it.',
  );
  t.is(verdict([1], full), 'degraded: Node a has a full disk: free some space, or enlarge it.');
  const gone = { role: 'none' } as const;
  t.is(verdict([1], { lag: LAG_MAX + 1 }, gone, gone), 'degraded: The node is 1001 log entries behind.');
  t.regex(verdict([1], full, full), /^unavailable: Too many disks are full/);
  t.is(verdict([1, null], down), 'unavailable: No master has been elected for 1 of 2 Paxos groups.');
  const remedy = 'Start one of these nodes. If they are lost for good, use "phxqueue recover".';
  t.is(
    verdict([null], down, down),
    `unavailable: There is no majority: 2 of 3 nodes cannot be reached (a, b). ${remedy}`,
  );
  t.is(verdict([null], down, gone), `unavailable: There is no majority: 1 of 2 nodes cannot be reached (a). ${remedy}`);
  t.is(verdict([]), 'unavailable: The nodes are still reading their logs.');
  const crowded = { memory: { full_queues: ['jobs'] } } as Partial<NodeJson>;
  t.regex(verdict([1], crowded), /^degraded: Queue "jobs" has used up its share of the memory/);
  t.is(verdict([], down, down, down), 'unavailable: No node answers.');
});

test('the counts that a partition brings from another store are no traffic', async (t) => {
  const counts = new Counts();
  await counts.update(2, 0, []);
  for (const sent of [500, 503]) await counts.update(2, 0, [{ ...partition('jobs', 1, sent), has_moved: true }]);
  t.is(counts.takeTraffic().total.sent, 3);
});
