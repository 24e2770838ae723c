/** Damages the log files of stopped stores. The tests are serial because they wait for many disk syncs. */
import { readdir, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import type { Identity } from '../../src/ts/paxos/bootstrap/identity.js';
import { logIdentity } from '../../src/ts/paxos/bootstrap/identity.js';
import { NODE_GROUP } from '../../src/ts/paxos/bootstrap/node_records.js';
import { RecordKind } from '../../src/ts/wal/engine.js';
import { openPortable } from '../../src/ts/wal/portable.js';
import { fullTest } from '../support/tiers.js';
import { append } from '../wal/fixture.js';
import { findRecord, flip, ROTS, type Rot, rot } from './bit_rot.js';
import { Caller, fillAndConsume, firstRetained } from './caller.js';
import { StoreCluster } from './store_fixture.js';

function identityOf(replica: number): Identity {
  return { cluster: 'test/store/1', replica: replica + 1, groups: 1 };
}

function logOf(cluster: StoreCluster, replica: number): string {
  return join(cluster.dataFolder(replica), 'log');
}

async function quarantinedLogs(cluster: StoreCluster, replica: number): Promise<string[]> {
  const names = await readdir(cluster.dataFolder(replica));
  return names.filter((name) => name.startsWith('log.damaged-')).map((name) => join(cluster.dataFolder(replica), name));
}

async function page(cluster: StoreCluster, replica: number, path: string): Promise<string> {
  return (await fetch(`http://127.0.0.1:${cluster.store(replica).admin_port}${path}`)).text();
}

async function damage(cluster: StoreCluster, replica: number, part: Rot): Promise<void> {
  await cluster.store(replica).close();
  await rot(logOf(cluster, replica), identityOf(replica), part);
}

/** Asserts that a replica quarantines its damaged log, starts a new one and becomes a voter again. */
async function assertRejoins(t: ExecutionContext, cluster: StoreCluster, replica: number, part: string): Promise<void> {
  const store = await cluster.startOne(replica);
  const [folder] = await quarantinedLogs(cluster, replica);
  t.truthy(folder, part);
  await cluster.until(`replica ${replica} is ready after damage of ${part}`, () => store.ready().ok);
  t.regex(cluster.lines.join('\n'), new RegExp(`${replica} ERROR THE LOG WAS DAMAGED .* path=${folder}`));
  // `log_set_aside` is 1 if the replica has quarantined a damaged log.
  t.regex(await page(cluster, replica, '/metrics'), /^phxqueue_log_set_aside 1$/m);
  await rm(folder ?? '', { recursive: true });
  t.regex(await page(cluster, replica, '/metrics'), /^phxqueue_log_set_aside 0$/m);
}

/** Damages the replicas in turn, and asserts that each rejoins. The store must hold one unread item, "kept". */
async function assertSurvives(t: ExecutionContext, cluster: StoreCluster, parts: readonly Rot[]): Promise<void> {
  const caller = new Caller(t, cluster);
  const texts = ['kept'];
  for (const [index, part] of parts.entries()) {
    const replica = index % 3;
    if (part === 'a checkpoint') {
      await cluster.until('the replica has a checkpoint', async () => (await firstRetained(cluster, replica)) > 1);
    }
    await damage(cluster, replica, part);
    texts.push(part);
    await caller.add(0, [part]);
    await assertRejoins(t, cluster, replica, part);
  }
  await cluster.store(0).close();
  t.deepEqual(
    (await caller.getAll(0)).items.map(([, text]) => text),
    texts,
  );
  t.deepEqual(cluster.fatal, []);
}

// This store writes no checkpoint. One would prove that the damaged entry is chosen, which spares the log its quarantine.
test.serial('a replica rejoins as a voter after damage of an entry or a header, and no item is lost', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 3, topic: { store_make_cp_interval_s: 3_600 } });
  await new Caller(t, cluster).add(0, ['kept']);
  await assertSurvives(t, cluster, ['an entry', 'the header of a record']);
});

fullTest('a replica with checkpoints rejoins as a voter after each other kind of log damage', async (t) => {
  const topic = { store_make_cp_interval_s: 1, store_paxos_hold_log_count: 0 };
  const cluster = await StoreCluster.start(t, { replicas: 3, topic });
  await fillAndConsume(new Caller(t, cluster));
  const parts = ROTS.filter((part) => part !== 'an entry');
  await assertSurvives(t, cluster, parts);
});

fullTest(
  'damaged entries that are known to be chosen are fetched again, on two of three replicas at once',
  async (t) => {
    const cluster = await StoreCluster.start(t, { replicas: 3 });
    const caller = new Caller(t, cluster);
    const texts = Array.from({ length: 40 }, (_, i) => `item ${i}`);
    for (const text of texts) await caller.add(0, [text]);
    await cluster.close();
    for (const [replica, instances] of [
      [0, [20, 21, 25]],
      [1, [18, 20]],
    ] as const) {
      for (const instance of instances) {
        const { path, at } = await findRecord(logOf(cluster, replica), identityOf(replica), (record) => {
          return record.kind === RecordKind.entry && record.group === 0 && record.instance === instance;
        });
        await flip(path, at);
      }
    }
    await cluster.startAll();
    const lines = cluster.lines.join('\n');
    for (const line of [
      /0 INFO fetching damaged entries group=0 .*from=20 through=21\b/,
      /0 INFO .* from=25 through=25\b/,
      /1 INFO .* from=18 through=18\b/,
    ]) {
      t.regex(lines, line);
    }
    for (const replica of [0, 1]) t.deepEqual(await quarantinedLogs(cluster, replica), []);
    // The fetched entries must suffice without the undamaged replica, even after another restart.
    await cluster.store(2).close();
    const storedTexts = async (): Promise<string[]> => (await caller.getAll(0)).items.map(([, text]) => text);
    t.deepEqual(await storedTexts(), texts);
    await cluster.close();
    cluster.lines.length = 0;
    await cluster.startAll();
    t.false(cluster.lines.some((line) => /damaged/.test(line)));
    t.deepEqual(await storedTexts(), texts);
  },
);

fullTest('three replicas with different damaged entries fetch them from each other, and all vote again', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 3 });
  const caller = new Caller(t, cluster);
  const texts = Array.from({ length: 40 }, (_, i) => `item ${i}`);
  for (const text of texts) await caller.add(0, [text]);
  await cluster.close();
  for (const [replica, instance] of [
    [0, 20],
    [0, 25],
    [1, 18],
    [1, 23],
    [2, 21],
  ] as const) {
    const { path, at } = await findRecord(logOf(cluster, replica), identityOf(replica), (record) => {
      return record.kind === RecordKind.entry && record.group === 0 && record.instance === instance;
    });
    await flip(path, at);
  }
  await cluster.startAll();
  await caller.add(0, ['after that']);
  t.deepEqual(
    (await caller.getAll(0)).items.map(([, text]) => text),
    [...texts, 'after that'],
  );
  for (const replica of [0, 1, 2]) t.deepEqual(await quarantinedLogs(cluster, replica), []);
});

fullTest(
  'replicas whose logs are all damaged do not bootstrap a new cluster, and recover once the logs are restored',
  async (t) => {
    const cluster = await StoreCluster.start(t, { replicas: 3 });
    await new Caller(t, cluster).add(0, ['one', 'two']);
    await cluster.close();
    const isEntry = ({ kind, group }: { kind: number; group: number }): boolean => {
      return kind === RecordKind.entry && group === 0;
    };
    const records = await Promise.all([0, 1, 2].map((i) => findRecord(logOf(cluster, i), identityOf(i), isEntry)));
    for (const { path, at } of records) await flip(path, at);
    for (const replica of [0, 1, 2]) await cluster.startOne(replica);
    for (const replica of [0, 1, 2]) {
      await cluster.until('all replicas have connected', () =>
        /existing cluster: after log damage, a replica never/.test(cluster.store(replica).ready().reason),
      );
      const [folder] = await quarantinedLogs(cluster, replica);
      t.regex(await page(cluster, replica, '/readyz'), new RegExp(`a damaged log was quarantined as ${folder}`));
    }
    await cluster.haltAll();
    // They keep waiting after a restart.
    for (const replica of [0, 1, 2]) await cluster.startOne(replica);
    for (const replica of [0, 1, 2]) {
      await cluster.until('all replicas have connected', () =>
        /existing cluster: after log damage, a replica never/.test(cluster.store(replica).ready().reason),
      );
    }
    await cluster.close();
    for (const [replica, { path, at }] of records.entries()) {
      const [folder = ''] = await quarantinedLogs(cluster, replica);
      await rm(logOf(cluster, replica), { recursive: true });
      await rename(folder, logOf(cluster, replica));
      await flip(path, at);
    }
    await cluster.startAll();
    const { items } = await new Caller(t, cluster).getAll(0);
    t.deepEqual(
      items.map(([, text]) => text),
      ['one', 'two'],
    );
  },
);

fullTest('a second damaged log is not quarantined while the first one still exists', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 3 });
  await new Caller(t, cluster).add(0, ['one']);
  await damage(cluster, 2, 'an entry');
  const joined = await cluster.startOne(2);
  await cluster.until('the replica is ready', () => joined.ready().ok);
  await damage(cluster, 2, 'an entry');
  const before = await quarantinedLogs(cluster, 2);
  await t.throwsAsync(cluster.startOne(2), {
    code: 'LOG_CORRUPT',
    message:
      /may have held a vote; the log is not quarantined, because .*log\.damaged-.* is still there.* delete that folder/,
  });
  t.deepEqual(await quarantinedLogs(cluster, 2), before);
  await rm(before[0] ?? '', { recursive: true });
  await assertRejoins(t, cluster, 2, 'an entry');
});

test.serial('a replica refuses to start with a damaged log if quarantine is disabled or it has no peers', async (t) => {
  for (const [replicas, store_keys] of [
    [1, ''],
    [3, 'SetAsideDamage = 0'],
  ] as const) {
    const cluster = await StoreCluster.start(t, { replicas, store_keys });
    await new Caller(t, cluster).add(0, ['one']);
    await damage(cluster, 0, 'an entry');
    await t.throwsAsync(cluster.startOne(0), { code: 'LOG_CORRUPT', message: /may have held a vote$/ });
    t.deepEqual((await readdir(cluster.dataFolder(0))).sort(), ['identity.json', 'initialized', 'log']);
  }
});

test.serial('a log written by a newer release is not treated as damaged', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 3 });
  await cluster.close();
  const log = await openPortable({ folder: logOf(cluster, 0), identity: logIdentity(identityOf(0)) });
  const body = [Buffer.from('{"version":99}')];
  await append(log, { kind: RecordKind.state, group: NODE_GROUP, instance: 0, body });
  await log.close();
  await t.throwsAsync(cluster.startOne(0), { code: 'LOG_FORMAT' });
  t.deepEqual((await readdir(cluster.dataFolder(0))).sort(), ['identity.json', 'initialized', 'log']);
});
