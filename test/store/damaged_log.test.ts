/** Damages the log files of stopped stores. The tests are serial because they wait for many disk syncs. */
import { readdir } from 'node:fs/promises';
import test from 'ava';
import { logIdentity } from '../../src/ts/paxos/bootstrap/identity.js';
import { NODE_GROUP } from '../../src/ts/paxos/bootstrap/node_records.js';
import { RecordKind } from '../../src/ts/wal/engine.js';
import { openPortable } from '../../src/ts/wal/portable.js';
import { append } from '../wal/fixture.js';
import { Caller } from './caller.js';
import { assertSurvives, damage, identityOf, logOf } from './damaged_log_setup.js';
import { StoreCluster } from './store_fixture.js';

// This store writes no checkpoint. One would prove that the damaged entry is chosen, which spares the log its quarantine.
test.serial('a replica rejoins as a voter after damage of an entry or a header, and no item is lost', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 3, topic: { store_make_cp_interval_s: 3_600 } });
  await new Caller(t, cluster).add(0, ['kept']);
  await assertSurvives(t, cluster, ['an entry', 'the header of a record']);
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
