/** Tests what a follower continues after a restart. */
import { generateIdentity, identityToRecipient } from 'age-encryption';
import test, { type ExecutionContext } from 'ava';
import { decrypterFor } from '../../../src/ts/backup/age.js';
import { candidatesFor } from '../../../src/ts/backup/series/choose.js';
import { listSeries, listSeriesNames } from '../../../src/ts/backup/series/listing.js';
import { Pruner } from '../../../src/ts/backup/series/prune.js';
import { verifyAll } from '../../../src/ts/backup/series/verify.js';
import { findMark } from '../../../src/ts/restore/from_series.js';
import { like } from '../../support/like.js';
import { MemoryDestination, nameOf, outage, verdictsOf } from '../series/fixture.js';
import { assertIntact, FakeCluster, follow, type Setup } from './fixture.js';

const DAY_MS = 86_400_000;
const IDENTITIES = [await generateIdentity(), await generateIdentity()];
const [ADA = '', BOB = ''] = await Promise.all(IDENTITIES.map(identityToRecipient));

/** Starts a follower, and resolves once it has stored a new value. */
async function started(t: ExecutionContext, setup: Setup) {
  const run = follow(t, setup);
  await run.wait('a mark is stored', () => run.follower.has_marked);
  await run.writeAndStore();
  return run;
}

/** Runs a follower until it has stored a new value, and resolves to the number of its bases. */
async function runOnce(t: ExecutionContext, setup: Setup): Promise<number> {
  const { follower, stop } = await started(t, setup);
  await stop();
  return follower.bases;
}

function world(cluster: Partial<FakeCluster> = {}) {
  return { cluster: Object.assign(new FakeCluster(), cluster), destination: new MemoryDestination() };
}

test('continues an encrypted series of many stores without a base, and reads no object', async (t) => {
  const setup = world({ stores: Array.from({ length: 40 }, (_, index) => index + 1) });
  const { cluster, destination } = setup;
  const bases: number[] = [];
  for (const recipients of [
    [ADA, BOB],
    [BOB, ADA],
    [ADA, BOB, ADA],
  ]) {
    cluster.write();
    bases.push(await runOnce(t, { recipients, ...setup }));
  }
  t.deepEqual([bases, destination.requests.get], [[1, 0, 0], 0]);
  t.true(destination.keys().every((key) => `${key.split('/')[1]}.partial`.length <= 255));
  const damages: unknown[] = [];
  const archive = { destination, decrypter: decrypterFor(IDENTITIES[0] ?? '') };
  for await (const { damage } of verifyAll(archive, undefined)) damages.push(damage);
  t.deepEqual(damages, [null, null, null]);
});

test('continues after a kill before any object of the last follower', async (t) => {
  const limits = { resume_point: { ms: 2_000, bytes: 2 ** 50 } };
  for (let puts = 0; puts < 10; puts += 1) {
    // The resume points of these stores have two parts.
    const setup = { limits, ...world({ stores: Array.from({ length: 14 }, (_, index) => index + 1) }) };
    const { cluster, destination } = setup;
    await runOnce(t, setup);
    let left = puts;
    destination.before = (method) => {
      if (left < 0 || (method === 'put' && --left < 0)) throw outage();
    };
    cluster.is_busy = true;
    const killed = follow(t, { ...setup, limits: { finish_ms_max: 0, ...limits } });
    await killed.wait('it has stored its last object', () => left < 0);
    await killed.stop();
    [cluster.is_busy, destination.before] = [false, () => undefined];
    t.is(await runOnce(t, setup), 0);
    for (const { damage } of await verdictsOf(destination)) t.is(damage, null);
  }
});

test('two followers that overlap both continue, and every mark of both stays intact', async (t) => {
  const setup = world();
  await runOnce(t, setup);
  const both = await Promise.all([started(t, setup), started(t, setup)]);
  const third = await started(t, setup);
  for (const run of [...both, third]) {
    await run.writeAndStore();
    await run.stop();
    t.is(run.follower.bases, 0);
  }
  await assertIntact(t, setup.destination, 4);
});

test('continues an origin whose follower has outlasted the one that continued it', async (t) => {
  const setup = world();
  const { cluster } = setup;
  const first = await started(t, { limits: { resume_point: { ms: 0, bytes: 0 } }, ...setup });
  t.is(await runOnce(t, setup), 0);
  for (let count = 0; count < 3; count += 1) await first.writeAndStore();
  await first.stop();
  cluster.first_kept = cluster.log.length;
  t.is(await runOnce(t, setup), 0);
});

const CHANGES: Record<string, (setup: ReturnType<typeof world>) => unknown> = {
  'a store was added': ({ cluster }) => cluster.stores.push(3),
  'a store was replaced': ({ cluster }) => Object.assign(cluster, { stores: [1, 3] }),
  'the cluster was replaced': ({ cluster }) => Object.assign(cluster, { name: 'b' }),
  'the nodes lack the values': ({ cluster }) => Object.assign(cluster, { first_kept: 3 }).write(),
  'the clock has stepped back': ({ cluster }) => Object.assign(cluster, { now_ms: cluster.now_ms - DAY_MS }),
  'the resume points were deleted': ({ destination }) => destination.lose('/resume-'),
};
for (const values of [0, 1, 5]) {
  CHANGES[`the nodes have another log, of ${values} values`] = (setup) => {
    setup.cluster = Object.assign(new FakeCluster(), { now_ms: setup.cluster.now_ms });
    for (let count = 0; count < values; count += 1) setup.cluster.write(Buffer.from('other'));
  };
}

for (const [title, change] of Object.entries(CHANGES)) {
  test(`takes a base after a restart if ${title}`, async (t) => {
    const setup = world();
    await runOnce(t, setup);
    change(setup);
    t.is(await runOnce(t, setup), 1);
    t.is(setup.destination.series.length, 2);
    await assertIntact(t, setup.destination, 2);
  });
}

test('takes a base after a restart with other recipients', async (t) => {
  for (const [before, after] of [
    [[ADA], [BOB]],
    [[ADA, BOB], [ADA]],
    [[], [ADA]],
    [[ADA], []],
  ] as const) {
    const setup = world();
    await runOnce(t, { recipients: before, ...setup });
    t.is(await runOnce(t, { recipients: after, ...setup }), 1);
  }
});

test('writes only what the previous release can read while the cluster can be rolled back', async (t) => {
  const setup = world({ level: 8 });
  t.deepEqual([await runOnce(t, setup), await runOnce(t, setup)], [1, 1]);
  t.deepEqual(setup.destination.keys('.gz'), setup.destination.keys());
});

for (const lost of ['/base', `/${nameOf('log', 1)}`]) {
  test(`a series lacks what its origin lacks, and is not continued: ${lost}`, async (t) => {
    const setup = world();
    const { destination } = setup;
    await runOnce(t, setup);
    await runOnce(t, setup);
    const [origin] = destination.series;
    destination.lose(origin + lost);
    const verdict = (await verdictsOf(destination))[1];
    t.is(verdict?.intact, null);
    t.true(verdict?.damage?.message.includes(origin + lost));
    t.is(await runOnce(t, setup), 1);
  });
}

test('no mark of a series is intact if an object of its origin is damaged', async (t) => {
  const setup = world();
  const { destination } = setup;
  await runOnce(t, setup);
  destination.objects.set(destination.keys('/log').at(-1) ?? '', Buffer.of(0));
  await runOnce(t, setup);
  like(t, (await verdictsOf(destination))[1], { intact: null });
});

test('a restore of a series whose origin is damaged offers the last intact time of the origin', async (t) => {
  const setup = world();
  const { destination } = setup;
  await runOnce(t, setup);
  const last = destination.keys('/log').at(-1) ?? '';
  await runOnce(t, setup);
  destination.objects.delete(last);
  const [origin, series] = destination.series;
  await t.throwsAsync(findMark({ destination }, { series }), { message: new RegExp(`--at \\S+ --series ${origin}$`) });
});

test('takes a base when its origin is deleted', async (t) => {
  const setup = world();
  await runOnce(t, setup);
  const { destination, follower, untilBases } = await started(t, {
    limits: { maintenance_ms: 1, check_ms_per_object: 0 },
    ...setup,
  });
  t.is(follower.bases, 0);
  destination.lose(destination.series[0] ?? '');
  await untilBases(1);
});

test('restarts do not postpone the daily base, and the marks continue during it', async (t) => {
  const setup = world();
  for (const bases of [1, 0]) {
    t.is(await runOnce(t, setup), bases);
    setup.cluster.now_ms += 0.6 * DAY_MS;
  }
  const { follower, wait, untilBases, stop } = follow(t, setup);
  setup.cluster.beforeBaseEnds = () => wait('a mark is stored', () => follower.has_marked);
  await untilBases(1);
  await stop();
  await assertIntact(t, setup.destination, 4);
});

test('bounds the series on one base', async (t) => {
  const setup = { limits: { lineage_max: 3 }, ...world() };
  for (let run = 0; run < 4; run += 1) await runOnce(t, setup);
  const names = await listSeriesNames(setup.destination);
  const series = await Promise.all(names.map((name) => listSeries(setup.destination, name)));
  t.deepEqual(
    series.map(({ lineage }) => lineage.length),
    [1, 2, 3, 1],
  );
  await follow(t, { ...setup, limits: { lineage_due: 2 } }).untilBases(1);
});

test('lists each origin once at a start and for a restore, and verifies its objects once', async (t) => {
  const setup = world();
  const { destination } = setup;
  for (let run = 0; run < 4; run += 1) await runOnce(t, setup);
  const calls: string[] = [];
  destination.before = (method, key) => calls.push(`${method} ${key}`);
  const count = (call: string): number => calls.splice(0).filter((each) => each === call).length;
  await assertIntact(t, destination, 4);
  t.is(calls.filter((each) => each.startsWith('list')).length, 4);
  t.is(count(`get ${destination.keys('/base')[0]}`), 1);
  const listing = `list ${destination.series[0]}`;
  await candidatesFor(destination, {});
  t.is(count(listing), 1);
  await new Pruner(destination, DAY_MS).prune(setup.cluster.now_ms, []);
  t.is(count(listing), 1);

  // The writer's first mark ends the search for the series to continue.
  const { cluster } = setup;
  const mark = cluster.mark.bind(cluster);
  let at_start: number | undefined;
  cluster.mark = (request) => {
    if (request.pin !== undefined) at_start ??= count(listing);
    return mark(request);
  };
  await runOnce(t, setup);
  t.is(at_start, 1);
});
