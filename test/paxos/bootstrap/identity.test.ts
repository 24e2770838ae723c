/** Tests the identity file, which ties a data folder to one replica of one cluster. */

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { bindFolder, logIdentity } from '../../../src/ts/paxos/bootstrap/identity.js';

const identity = { cluster: 'test/store/1', replica: 1, groups: 3 };

function folder(t: ExecutionContext): string {
  const path = mkdtempSync(join(tmpdir(), 'phxqueue-identity-'));
  t.teardown(() => rmSync(path, { recursive: true, force: true }));
  return path;
}

test('writes the identity file into a new folder, and accepts it afterwards', async (t) => {
  const path = join(folder(t), 'data');
  await bindFolder(path, identity);
  const written = readFileSync(join(path, 'identity.json'), 'utf8');
  t.is(written, '{"format":1,"cluster":"test/store/1","replica":1,"groups":3}\n');
  await bindFolder(path, identity);
  t.is(readFileSync(join(path, 'identity.json'), 'utf8'), written);
});

for (const change of [{ cluster: 'test/store/2' }, { replica: 2 }, { groups: 4 }]) {
  const [key = ''] = Object.keys(change);
  test(`refuses a folder whose ${key} field differs, and leaves the file unchanged`, async (t) => {
    const path = folder(t);
    await bindFolder(path, identity);
    const before = readFileSync(join(path, 'identity.json'), 'utf8');
    const error = await t.throwsAsync(bindFolder(path, { ...identity, ...change }), { code: 'CONFIG' });
    t.regex(error.message, new RegExp(`the data folder has ${key}=`));
    t.is(readFileSync(join(path, 'identity.json'), 'utf8'), before);
  });
}

test('refuses a damaged identity file, unless the log confirms the identity', async (t) => {
  for (const text of ['', '{', '[]', 'null', '{"cluster":1,"replica":1,"groups":1}']) {
    const path = folder(t);
    writeFileSync(join(path, 'identity.json'), text);
    await t.throwsAsync(bindFolder(path, identity), { code: 'CONFIG', message: /start with an empty one/ });
    t.true(await bindFolder(path, identity, async () => true));
    t.false(await bindFolder(path, identity));
  }
});

test('derives a 16-byte log identity that differs between replicas', (t) => {
  t.is(logIdentity(identity).length, 16);
  t.deepEqual(logIdentity(identity), logIdentity({ ...identity }));
  t.notDeepEqual(logIdentity(identity), logIdentity({ ...identity, replica: 2 }));
});
