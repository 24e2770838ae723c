// Recovers from altered copies of one node's data folder.
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { ServeCluster, type ServeProcess } from '../../harness/serve_cluster.js';
import { assert } from '../../src/ts/errors.js';
import { type Identity, INCOMPLETE_MARKER, readIdentity } from '../../src/ts/paxos/bootstrap/identity.js';
import { NODE_GROUP } from '../../src/ts/paxos/bootstrap/node_records.js';
import { appendDurably } from '../../src/ts/paxos/checkpoint/store.js';
import { type RecoverOptions, recover } from '../../src/ts/restore/recover.js';
import { newClusterId, serveTarget } from '../../src/ts/restore/target.js';
import { startNode } from '../../src/ts/serve/node.js';
import { RecordKind } from '../../src/ts/wal/engine.js';
import { isLockName } from '../../src/ts/wal/folder_lock.js';
import { PHXQUEUE, Run, scratchFolder } from '../cli/phxqueue/fixture.js';
import { type Received, request } from '../serve/fixture.js';
import { fullTest } from '../support/tiers.js';
import { until } from '../support/waiting.js';
import { damage, withLog } from './old_logs.js';
import { copyFolder } from './runbook.js';

let cluster: ServeCluster;
let identity: Identity;
/** The folder of the stopped node, and a copy from before its last changes. */
let [newer, older] = ['', ''];

const send = (node: ServeProcess, queue: string, body: string) =>
  request([node], 'POST', `/v1/queues/${queue}/messages`, { messages: [{ body, key: body }] });

async function receive(node: ServeProcess, queue: string, options: object): Promise<Received[]> {
  return (await request<{ messages: Received[] }>([node], 'POST', `/v1/queues/${queue}/receive`, options)).messages;
}

/** Leases all ready messages of a group, and resolves to their sorted bodies. One reply may omit some partitions. */
async function bodiesIn(node: ServeProcess, queue: string, group = 'default'): Promise<string[]> {
  const bodies: string[] = [];
  await until('no message is ready', async () => {
    bodies.push(...(await receive(node, queue, { group, max: 100 })).map(({ body }) => body));
    const path = `/v1/queues/${queue}`;
    const { groups } = await request<{ groups: { name: string; ready: number }[] }>([node], 'GET', path);
    return groups.find(({ name }) => name === group)?.ready === 0;
  });
  return bodies.sort();
}

function recoverInto(data: string, folders: string[], options: Partial<RecoverOptions> = {}) {
  const target = serveTarget({ data, cluster_id: newClusterId(), peers: [], self: null });
  return recover({ folders, target, ...options });
}

/** Recovers a new node and starts it. */
async function recovered(t: ExecutionContext, folders: string[], options: Partial<RecoverOptions> = {}) {
  const node = await cluster.newNode();
  t.teardown(() => node.kill());
  const report = await recoverInto(node.data, folders, options);
  await node.start().ready();
  return { node, report };
}

test.before(async () => {
  cluster = await ServeCluster.start();
  const node = cluster.node(0);
  // The first queue's partition shares the catalog's Paxos group.
  for (const queue of ['first', 'orders', 'doomed']) await request([node], 'PUT', `/v1/queues/${queue}`);
  older = await copyFolder(node.data, `${node.data}.older`);
  await request([node], 'PUT', '/v1/queues/late', { partitions: 3, lease_ms: 77_000 });
  await request([node], 'PUT', '/v1/queues/orders/groups/audit', { start: 'earliest' });
  await request([node], 'DELETE', '/v1/queues/doomed');
  for (const body of ['x', 'y', 'z']) await send(node, 'late', body);
  for (const body of ['order 1', 'order 2', 'order 3']) await send(node, 'orders', body);
  const receipts = (await receive(node, 'orders', { max: 1 })).map(({ receipt }) => receipt);
  await request([node], 'POST', '/v1/queues/orders/ack', { receipts });
  await node.stop();
  newer = node.data;
  const found = await readIdentity(join(newer, 'identity.json'));
  assert(found !== null, 'the node has an identity');
  identity = found;
});

test.after.always(() => cluster.close());

test.serial('takes the newest state, whatever the order of the folders, also from a quarantined log', async (t) => {
  const quarantined = await copyFolder(newer, join(scratchFolder(t), 'copy'));
  renameSync(join(quarantined, 'log'), join(quarantined, 'log.damaged-20260131T235959Z'));
  const dry_run = await recoverInto(join(cluster.folder, 'unused'), [newer, older], { dry_run: true });
  t.false(existsSync(join(cluster.folder, 'unused')));
  const { node, report } = await recovered(t, [older, quarantined]);
  t.deepEqual({ ...report, logs: [] }, { ...dry_run, logs: [] });
  t.deepEqual([report.has_every_majority, report.may_be_missing.length, report.warnings], [true, 1, []]);
  t.true(Date.parse(report.queues.find(({ name }) => name === 'orders')?.complete_until ?? '') <= Date.now());
  t.deepEqual(await bodiesIn(node, 'orders'), ['order 2', 'order 3']);
});

/** Writes a folder that has one Paxos group from the older copy, and all others from the newer folder. */
async function withOlderGroup(t: ExecutionContext, older_group: number): Promise<string> {
  const mixed = join(scratchFolder(t), 'mixed');
  await withLog(mixed, identity, async (log) => {
    for (const from of [older, newer]) {
      await withLog(await copyFolder(from, `${mixed}.${from === older}`), identity, async (source) => {
        for (const group of source
          .groups()
          .filter((each) => each !== NODE_GROUP && (each === older_group) === (from === older))) {
          for (const { instance, body } of await source.readRange(group, 1, 1_000, 2 ** 20)) {
            await appendDurably(log, [{ kind: RecordKind.entry, group, instance, body: [body] }]);
          }
        }
      });
    }
  });
  return mixed;
}

fullTest('does not call a queue complete if a Paxos group is older than one of its partitions', async (t) => {
  const isComplete = async (older_group: number) => {
    const { queues } = await recoverInto('unused', [await withOlderGroup(t, older_group)], { dry_run: true });
    return queues.filter(({ complete_until }) => complete_until !== null).map(({ name }) => name);
  };
  // The partitions of "late" are in the Paxos groups 3 to 5.
  t.false((await isComplete(4)).includes('late'));
  t.true((await isComplete(6)).includes('late'));
});

fullTest('keeps the queues and consumer groups that are newer than the catalog', async (t) => {
  const mixed = await withOlderGroup(t, 0);
  const { node, report } = await recovered(t, [mixed]);
  t.regex(
    report.warnings.join('\n'),
    /^queue "doomed" had been deleted.*\nqueue "late" is newer.*\nqueue "orders" is newer/,
  );
  const { queues } = await request<{ queues: { name: string }[] }>([node], 'GET', '/v1/queues');
  t.deepEqual(queues.map(({ name }) => name).sort(), ['first', 'late', 'orders']);
  t.like(await request([node], 'GET', '/v1/queues/late'), { partitions: 3, lease_ms: 77_000 });
  t.deepEqual(await bodiesIn(node, 'late'), ['x', 'y', 'z']);
  t.deepEqual(await bodiesIn(node, 'orders', 'audit'), ['order 1', 'order 2', 'order 3']);
  await request([node], 'PUT', '/v1/queues/doomed');
  t.like(await send(node, 'doomed', 'again'), { results: [{ duplicate: false }] });
});

fullTest('the acknowledgement of a lost message does not delete the next one', async (t) => {
  const damaged = await copyFolder(newer, join(scratchFolder(t), 'copy'));
  damage(damaged, 'order 1');
  const { node, report } = await recovered(t, [damaged]);
  t.like(report, { has_every_majority: false, logs: [{ faults: 1 }] });
  t.regex(report.may_be_missing.at(-1) ?? '', /^Instances? \d+ of Paxos group 1, .* partitions of orders\.$/);
  t.is(report.queues.find(({ name }) => name === 'orders')?.complete_until, null);
  t.deepEqual(await bodiesIn(node, 'orders'), ['order 2', 'order 3']);
});

fullTest('gives up a Paxos group without a usable checkpoint only on request', async (t) => {
  // A recovered folder has checkpoints, and no log from instance 1.
  const damaged = join(scratchFolder(t), 'damaged');
  await recoverInto(damaged, [newer]);
  damage(damaged, 'order 3');
  await t.throwsAsync(recoverInto(`${damaged}.new`, [damaged]), { message: /Paxos group 1: .*--drop-unusable/ });
  t.false(existsSync(`${damaged}.new`));
  const { node, report } = await recovered(t, [damaged], { drop_unusable: true });
  t.regex(report.may_be_missing.at(-1) ?? '', /^All data of Paxos group 1, .* partitions of orders\.$/);
  t.deepEqual(await bodiesIn(node, 'late'), ['x', 'y', 'z']);
  await send(node, 'orders', 'new');
  t.deepEqual(await bodiesIn(node, 'orders'), ['new']);
});

test.serial('reads an intact log whatever has become of the small files beside it', async (t) => {
  const copy = await copyFolder(newer, join(scratchFolder(t), 'copy'));
  const report = () => recoverInto('unused', [copy], { dry_run: true });
  const sound = await report();
  writeFileSync(join(copy, 'identity.json'), JSON.stringify({ ...identity, replica: 3 }));
  t.deepEqual(await report(), sound, 'identity.json names another replica');
  for (const name of ['identity.json', 'cluster.json', 'cluster.json.copy']) writeFileSync(join(copy, name), '\0');
  t.deepEqual(await report(), sound, 'no file names the cluster');
});

test.serial('refuses a log without a catalog if no file says which store it belongs to', async (t) => {
  const folder = join(scratchFolder(t), 'partitions');
  await withLog(await copyFolder(newer, `${folder}.source`), identity, (source) =>
    withLog(folder, identity, async (log) => {
      for (const { instance, body } of await source.readRange(3, 1, 1_000, 2 ** 20)) {
        await appendDurably(log, [{ kind: RecordKind.entry, group: 3, instance, body: [body] }]);
      }
    }),
  );
  for (const name of ['identity.json', 'cluster.json']) writeFileSync(join(folder, name), '\0');
  await t.throwsAsync(recoverInto('unused', [folder], { dry_run: true }), { message: /one store among several/ });
  writeFileSync(join(folder, 'cluster.json'), readFileSync(join(newer, 'cluster.json')));
  await t.notThrowsAsync(recoverInto('unused', [folder], { dry_run: true }));
});

test.serial('refuses wrong folders, and writes nothing', async (t) => {
  const scratch = scratchFolder(t);
  const at = (name: string): string => join(scratch, name);
  await withLog(at('other'), { ...identity, cluster: 'serve/other' }, async () => undefined);
  await withLog(at('files'), { ...identity, cluster: 'test/store/1' }, async () => undefined);
  symlinkSync(newer, at('link'));
  for (const [data, folders, message] of [
    [at('new'), [at('absent')], /is not a data folder/],
    [at('new'), [newer, at('other')], /belong to different clusters/],
    [at('new'), [at('other')], /hold no data/],
    [at('new'), [at('files')], /use --conf instead of --data/],
    [newer, [newer], /must be outside/],
    [at('link/new'), [newer], /must be outside/],
    [older, [newer], /is not empty/],
  ] as const) {
    await t.throwsAsync(recoverInto(data, [...folders]), { code: 'CONFIG', message });
  }
  await withLog(at('other'), { ...identity, cluster: 'serve/other' }, () =>
    t.throwsAsync(recoverInto(at('new'), [at('other')]), { message: /is in use/ }),
  );
  t.deepEqual(readdirSync(scratch).sort(), ['files', 'link', 'other']);
  t.like(await new Run(PHXQUEUE, ['recover', newer]).ended(), { status: 2 });
});

fullTest('kill -9 at any step leaves a folder that is empty, refused or complete', async (t) => {
  const scratch = scratchFolder(t);
  const killer = `const fs = require('node:fs/promises');
    let left = Number(process.env.STEPS);
    for (const name of ['mkdir', 'writeFile', 'rename', 'rm', 'open']) {
      const original = fs[name];
      fs[name] = (path, ...rest) => {
        if (String(path).startsWith(process.env.TARGET) && --left < 0) process.kill(process.pid, 'SIGKILL');
        return original(path, ...rest);
      };
    }
    require('node:module').syncBuiltinESMExports();`;
  writeFileSync(join(scratch, 'killer.cjs'), killer);
  const expected = (await recoverInto('unused', [newer], { dry_run: true })).counts;
  const outcomes = new Set<string>();
  for (let steps = 0, status = null; status === null && steps < 100; steps += 1) {
    const data = join(scratch, `data-${steps}`);
    mkdirSync(data);
    const env = { NODE_OPTIONS: `--require ${join(scratch, 'killer.cjs')}`, STEPS: String(steps), TARGET: data };
    ({ status } = await new Run(PHXQUEUE, ['recover', newer, '--data', data], { env }).ended());
    const names = readdirSync(data).filter((name) => !isLockName(name));
    const outcome = names.length === 0 ? 'empty' : names.includes(INCOMPLETE_MARKER) ? 'refused' : 'complete';
    outcomes.add(outcome);
    if (outcome === 'refused') await t.throwsAsync(startNode({ data, listen: '127.0.0.1:0' }), { message: /recover/ });
    if (outcome !== 'complete') await recoverInto(data, [newer]);
    t.true(existsSync(join(data, 'cluster.json')));
    t.deepEqual((await recoverInto('unused', [data], { dry_run: true })).counts, expected);
  }
  t.deepEqual([...outcomes], ['empty', 'refused', 'complete']);
});
