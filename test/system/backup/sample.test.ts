/** Reads, damages and restores a stored backup of version 1. If a test fails, fix the code and leave the file unchanged. */
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import test from 'ava';
import { FrameKind, FrameWriter } from '../../../src/ts/backup/format.js';
import { verifyBackup } from '../../../src/ts/backup/reader.js';
import { logIdentity } from '../../../src/ts/paxos/bootstrap/identity.js';
import { readNodeRecords } from '../../../src/ts/paxos/bootstrap/node_records.js';
import { encodeValues } from '../../../src/ts/protocol/backup.js';
import { encodeJson } from '../../../src/ts/protocol/member_list.js';
import { restoreBackup } from '../../../src/ts/restore/from_backup.js';
import { newClusterId, serveTarget, type Target } from '../../../src/ts/restore/target.js';
import { openLog } from '../../../src/ts/wal/open.js';
import { scratchFolder } from '../../support/folders.js';
import { like } from '../../support/like.js';
import { Run } from '../../support/processes.js';
import { IS_SOAK } from '../../support/tiers.js';
import { SAMPLE } from './fixture.js';

const BYTES = readFileSync(SAMPLE);
/** A usual run damages only some of the bytes. */
const STRIDE = IS_SOAK ? 1 : 37;

const verify = (...chunks: Uint8Array[]) => verifyBackup(Readable.from(chunks));
const singleNode = (data: string): Target => serveTarget({ data, cluster_id: newClusterId(), peers: [], self: null });

test('the sample is valid, however its bytes arrive', async (t) => {
  const chunks = Array.from({ length: Math.ceil(BYTES.length / 7) }, (_, index) =>
    BYTES.subarray(7 * index, 7 * index + 7),
  );
  const { bytes, manifest } = await verify(...chunks);
  t.deepEqual([bytes, manifest.groups.length], [BYTES.length, 16]);
});

test('refuses a file that is cut, extended or has a flipped bit', async (t) => {
  for (let at = BYTES.length - 1; at >= 0; at -= STRIDE) {
    await t.throwsAsync(verify(BYTES.subarray(0, at)), { message: /incomplete/ }, `cut at ${at}`);
    const flipped = Buffer.from(BYTES);
    flipped[at] = (flipped[at] ?? 0) ^ (1 << (at % 8));
    await t.throwsAsync(verify(flipped), { name: 'PhxError' }, `flipped at ${at}`);
  }
  await t.throwsAsync(verify(BYTES, Buffer.of(0)), { message: /more bytes follow/ });
  await t.throwsAsync(verify(Buffer.from('a text that is long enough')), { message: 'this is not a backup' });
  await t.throwsAsync(verify(BYTES.subarray(0, 8), Buffer.of(2, 0, 0, 0)), { code: 'LOG_FORMAT' });
});

test("refuses values that differ from the master's, and reports the failure of a server", async (t) => {
  const group = { service: 'store', id: 1, cluster: '', group: 0, first_needed: 1, state_bytes: 0, retention_bytes: 0 };
  const cuts = { first_cut: { instance: 0, chain: 0 }, second_cut: { instance: 1, chain: 7 } };
  const verifyWith = (kind: number, payload: Uint8Array) => {
    const writer = new FrameWriter();
    const manifest = encodeJson({ began_at: '', groups: [{ ...group, ...cuts }] });
    return verify(writer.header(), ...writer.frame(FrameKind.MANIFEST, manifest), ...writer.frame(kind, payload));
  };
  await t.throwsAsync(verifyWith(FrameKind.VALUES, encodeValues([Buffer.of(1)])), {
    message: /differs from its master/,
  });
  await t.throwsAsync(verifyWith(FrameKind.END, Buffer.of()), { message: /out of place/ });
  like(t, await t.throwsAsync(verifyWith(FrameKind.FAILED, Buffer.from('disk full'))), {
    message: 'the backup was not finished: disk full',
    retryable: true,
  });
});

test('a restore refuses a damaged file, a folder with data and another deployment, and changes nothing', async (t) => {
  const folder = scratchFolder(t);
  const [data, cut] = [join(folder, 'data'), join(folder, 'cut')];
  const target = singleNode(data);
  writeFileSync(cut, BYTES.subarray(0, -1));
  await t.throwsAsync(restoreBackup(cut, target), { message: /incomplete/ });
  await t.throwsAsync(restoreBackup(SAMPLE, { ...target, id: 2 }), { message: /has store 1, but not store 2/ });
  const identity = { ...target.identity, groups: 4 };
  await t.throwsAsync(restoreBackup(SAMPLE, { ...target, identity }), { message: /16 Paxos groups in the backup/ });
  await t.throwsAsync(restoreBackup(SAMPLE, { ...target, cluster_id: 'x' }), { message: /is not a cluster id/ });
  t.false(existsSync(data));
  mkdirSync(join(data, 'log'), { recursive: true });
  await t.throwsAsync(restoreBackup(SAMPLE, target), { message: /is never overwritten/ });
  t.deepEqual(readdirSync(data), ['log']);
});

test('a restore refuses a pipe before it reads or writes anything', async (t) => {
  const [pipe, data] = [join(scratchFolder(t), 'pipe'), join(scratchFolder(t), 'data')];
  await new Run('mkfifo', [pipe]).succeeded();
  const target = serveTarget({ data, cluster_id: newClusterId(), peers: [], self: null });
  for (const path of ['/dev/null', pipe])
    await t.throwsAsync(restoreBackup(path, target), { message: /is a pipe or a device/ });
  t.false(existsSync(data));
});

test('replicas have the same initial members only if they were restored with the same cluster id', async (t) => {
  const peers = ['127.0.0.1:1', '127.0.0.1:2'];
  const initialMembers = async (self: string, cluster_id: string) => {
    const target = serveTarget({ data: scratchFolder(t), cluster_id, peers, self });
    await restoreBackup(SAMPLE, target);
    t.true(existsSync(join(target.data_dir, 'initialized')), 'a loss of the log before the first start is noticed');
    const log = await openLog({
      engine: 'auto',
      folder: join(target.data_dir, 'log'),
      identity: logIdentity(target.identity),
    });
    const { own } = readNodeRecords(log);
    await log.close();
    t.is(own?.incarnation, own?.initial_members?.[target.identity.replica - 1] ?? '');
    return own?.initial_members;
  };
  const cluster_id = newClusterId();
  const first = await initialMembers('127.0.0.1:1', cluster_id);
  t.deepEqual(await initialMembers('127.0.0.1:2', cluster_id), first);
  t.notDeepEqual(await initialMembers('127.0.0.1:2', newClusterId()), first);
});
