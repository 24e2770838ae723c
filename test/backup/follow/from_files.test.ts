/** Tests how a follower tells deployments from files apart, whose stores have no cluster id. */
import test, { type ExecutionContext } from 'ava';
import { parseSeriesId } from '../../../src/ts/backup/series/names.js';
import { Pruner } from '../../../src/ts/backup/series/prune.js';
import { findMark } from '../../../src/ts/restore/from_series.js';
import { MemoryDestination, outage } from '../series/fixture.js';
import { FakeCluster, follow, type Setup } from './fixture.js';

const DAY_MS = 86_400_000;

const deployment = (changes: Partial<FakeCluster> = {}): FakeCluster =>
  Object.assign(new FakeCluster(), { topic: 'shop', ...changes });

const clustersIn = ({ series }: MemoryDestination): number =>
  new Set(series.map((id) => parseSeriesId(id)?.cluster)).size;

async function runOnce(t: ExecutionContext, setup: Setup): Promise<void> {
  const { follower, wait, writeAndStore, stop } = follow(t, setup);
  await wait('a mark is stored', () => follower.has_marked);
  await writeAndStore();
  await stop();
}

for (const [title, topic] of [
  ['has started empty', 'shop'],
  ['has another topic', 'other'],
]) {
  test(`a deployment that ${title} neither prunes nor hides the earlier one`, async (t) => {
    const [destination, lost] = [new MemoryDestination(), deployment()];
    lost.write(Buffer.from('a payment'));
    await runOnce(t, { cluster: lost, destination });
    const cluster = deployment({ topic, now_ms: lost.now_ms + 30 * DAY_MS });
    await runOnce(t, { cluster, destination });
    t.deepEqual(await new Pruner(destination, DAY_MS).prune(cluster.now_ms, []), []);
    t.is(destination.series.length, 2);
    await t.throwsAsync(findMark({ destination }, {}), { message: /several clusters: .* not known to continue it/ });
  });
}

test('a deployment keeps its id across restarts, new bases and the raise of its feature level', async (t) => {
  const setup = { cluster: deployment({ level: 8 }), destination: new MemoryDestination() };
  await runOnce(t, setup);
  const { untilBases, stop } = follow(t, setup);
  await untilBases(1);
  setup.cluster.level = 9;
  await untilBases(2);
  setup.cluster.now_ms += DAY_MS;
  await untilBases(3);
  await stop();
  await runOnce(t, setup);
  t.deepEqual([setup.destination.series.length, clustersIn(setup.destination)], [5, 1]);
});

test('a deployment that is replaced while a base is due gets another id', async (t) => {
  const { cluster, destination, untilBases, writeAndStore } = follow(t, { cluster: deployment() });
  await untilBases(1);
  await writeAndStore();
  cluster.beforeBaseEnds = () => {
    const empty = deployment({ now_ms: cluster.now_ms });
    Object.assign(cluster, { mark: empty.mark.bind(empty), base: empty.base.bind(empty) });
    throw outage();
  };
  cluster.now_ms += DAY_MS;
  await untilBases(2);
  t.is(clustersIn(destination), 2);
});

for (const [title, is_late] of [
  ['together', false],
  ['during the first base', true],
] as const) {
  test(`two followers that start ${title} give a deployment one id`, async (t) => {
    const setup = { cluster: deployment({ is_busy: true }), destination: new MemoryDestination() };
    let bases = 0;
    const first = follow(t, setup);
    setup.cluster.beforeBaseEnds = () => {
      bases += 1;
      return first.wait('both take a base', () => bases === 2);
    };
    if (is_late) await first.wait('the first takes a base', () => bases === 1);
    const both = [first, follow(t, setup)];
    for (const { untilBases } of both) await untilBases(1);
    for (const { stop } of both) await stop();
    t.deepEqual([setup.destination.series.length, clustersIn(setup.destination)], [2, 1]);
    await t.notThrowsAsync(findMark(setup, {}));
  });
}

test('two deployments with the same names get two ids, although their followers start together', async (t) => {
  const destination = new MemoryDestination();
  const both = ['staging', 'production'].map((value) => {
    const cluster = deployment();
    cluster.write(Buffer.from(value));
    return follow(t, { cluster, destination });
  });
  for (const { untilBases } of both) await untilBases(1);
  t.is(clustersIn(destination), 2);
});
