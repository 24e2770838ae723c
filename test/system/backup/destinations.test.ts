/** Tests both destinations against one contract, and the commands with a real S3 server and the `age` program. */
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import type { ExecutionContext } from 'ava';
import { freePorts } from '../../../harness/free_ports.js';
import { MAGIC } from '../../../src/ts/backup/format.js';
import { listerOf, listSeriesNames } from '../../../src/ts/backup/series/listing.js';
import { newestRestorable } from '../../../src/ts/backup/series/prune.js';
import { startNode } from '../../../src/ts/serve/node.js';
import { scratchFolder } from '../../support/folders.js';
import { like } from '../../support/like.js';
import { PHXQUEUE, Run, type RunOptions } from '../../support/processes.js';
import { until } from '../../support/waiting.js';
import { bucketTest } from './bucket_fixture.js';
import { contractTest, keysOf } from './destination_contract.js';
import { Api, bodiesOf, endHold, SAMPLE } from './fixture.js';

const POLL_MS = 250;
const SMALL = Buffer.from('small');

const backup = (options: RunOptions, ...args: string[]): Run => new Run(PHXQUEUE, ['backup', ...args], options);

async function serve(t: ExecutionContext, data: string): Promise<{ url: string; api: Api }> {
  const node = await startNode({ data, listen: '127.0.0.1:0' });
  const api = new Api([node]);
  t.teardown(() => node.close().finally(() => api.close()));
  await node.whenReady();
  return { url: node.url, api };
}

contractTest('returns what was stored, also after a repeated put', async (t, open) => {
  const destination = await open('a place & more+/é');
  t.deepEqual([await destination.prefixes(), await destination.list('one')], [[], []]);
  t.is(await destination.get('one/missing'), null);
  const objects = { 'one/empty': Buffer.alloc(0), 'one/large': randomBytes(9 * 1024 * 1024), 'one-more/small': SMALL };
  for (const [key, bytes] of Object.entries(objects)) {
    await destination.put(key, bytes);
    await destination.put(key, bytes);
    t.true(bytes.equals((await destination.get(key)) ?? Buffer.from('missing')), key);
  }
  t.deepEqual((await destination.prefixes()).sort(), ['one', 'one-more']);
  t.deepEqual(
    (await destination.list('one')).sort((a, b) => a.bytes - b.bytes),
    (['one/empty', 'one/large'] as const).map((key) => ({ key, bytes: objects[key].length })),
  );
});

contractTest('sees nothing of a neighbour whose name begins alike, and lists no deeper objects', async (t, open) => {
  const [shop, neighbour, inner] = [await open('shop'), await open('shop2'), await open('shop/one')];
  await shop.put('one/own', SMALL);
  await neighbour.put('two/other', SMALL);
  await inner.put('deeper/other', SMALL);
  t.deepEqual([await shop.prefixes(), await keysOf(shop, 'one')], [['one'], ['one/own']]);
});

contractTest('deletes just the named objects, and ignores missing ones', async (t, open) => {
  const destination = await open('shop');
  for (const key of ['one/1', 'one/2', 'one/3']) await destination.put(key, SMALL);
  await destination.remove([]);
  for (const _ of [1, 2]) await destination.remove(['one/3', 'one/missing', 'none/1', 'one/1']);
  t.deepEqual(await keysOf(destination, 'one'), ['one/2']);
  t.is(await destination.get('one/1'), null);
});

bucketTest('a bucket names the permission that each call lacks', async (t, s3) => {
  const [writer, stranger] = [await s3.open('rights'), await s3.open('rights', s3.settings('stranger'))];
  t.teardown(() => [writer, stranger].forEach((bucket) => void bucket.close()));
  await writer.put('one/1', SMALL);
  await t.throwsAsync(stranger.list('one'), { code: 'CONFIG', message: /s3:ListBucket$/ });
  await t.throwsAsync(stranger.get('one/1'), { code: 'CONFIG', message: /s3:GetObject$/ });
  await t.throwsAsync(stranger.put('one/2', randomBytes(4 * 1024 * 1024)), {
    code: 'CONFIG',
    message: /s3:PutObject$/,
  });
  await t.throwsAsync(stranger.remove(['one/1']), { code: 'CONFIG', message: /s3:DeleteObject$/ });
  t.deepEqual(await keysOf(writer, 'one'), ['one/1']);
});

bucketTest('the commands explain a wrong bucket, credential or endpoint in one line', async (t, s3) => {
  const [cwd, url] = [scratchFolder(t), s3.url('shop')];
  const down = `http://127.0.0.1:${await freePorts(1)}`;
  const follow = ['follow', url, '--no-encryption', '--url', down];
  for (const [args, env, message] of [
    [['restore', 's3://missing/shop', '--data', 'new'], {}, /has no such bucket/],
    [['verify', url], { AWS_SECRET_ACCESS_KEY: 'wrong' }, /refuses the credentials \(SignatureDoesNotMatch\)/],
    [follow, { AWS_ACCESS_KEY_ID: 'unknown' }, /refuses the credentials \(InvalidAccessKeyId\)/],
    [follow, { AWS_ENDPOINT_URL: down }, /cannot be reached \(ECONNREFUSED\)/],
  ] as const) {
    const { status, stdout, stderr } = await backup({ cwd, env: { ...s3.env(), ...env } }, ...args).ended();
    t.deepEqual([status, stdout], [1, '']);
    t.regex(stderr, /^error: s3:\S+ cannot be read: .*\n$/);
    t.regex(stderr, message);
  }
  t.deepEqual(readdirSync(cwd), []);
});

bucketTest('a command reads the endpoint and the keys from the files of AWS, and needs no region', async (t, s3) => {
  const file = join(scratchFolder(t), 'config');
  const { AWS_ACCESS_KEY_ID: id, AWS_SECRET_ACCESS_KEY: secret } = s3.env('lister');
  const keys = `aws_access_key_id = ${id}\naws_secret_access_key = ${secret}\n`;
  writeFileSync(
    file,
    `[default]\nendpoint_url = ${s3.endpoint}\n[profile shop]\nendpoint_url = ${s3.endpoint}\n${keys}`,
  );
  const unset = { AWS_ENDPOINT_URL: '', AWS_REGION: '', AWS_ACCESS_KEY_ID: '', AWS_SECRET_ACCESS_KEY: '' };
  const list = (AWS_PROFILE: string): Promise<Run> =>
    backup({ env: { ...s3.env(), ...unset, AWS_CONFIG_FILE: file, AWS_PROFILE } }, 'list', s3.url('empty')).ended();
  t.regex((await list('default')).stderr, /no credentials were found .* Set AWS_ACCESS_KEY_ID/);
  like(t, await list('shop'), { status: 0, stderr: '' });
});

bucketTest(
  'follows a node into a bucket and restores it, and the age program reads and writes the same format',
  async (t, s3) => {
    const cwd = scratchFolder(t);
    const age = (program: string, ...args: string[]): Promise<Run> => new Run(program, args, { cwd }).succeeded();
    await age('age-keygen', '-o', 'key.txt');
    const recipient = (await age('age-keygen', '-y', 'key.txt')).stdout.trim();
    const { url, api } = await serve(t, join(cwd, 'lost'));
    for (const queue of ['orders', 'other']) await api.call('PUT', queue, { partitions: 1 });
    await api.send('orders', 'a1');

    const place = s3.url('followed');
    const bucket = await s3.open('followed');
    t.teardown(() => bucket.close());
    const follower = backup({ env: s3.env() }, 'follow', place, '--recipient', recipient, '--url', url);
    t.teardown(() => void follower.child.kill('SIGKILL'));
    await follower.prints('the series is restorable');
    await api.send('orders', 'a2');
    const sent_ms = Date.now();
    // An idle cluster gets a mark only each minute.
    await until(
      'a later mark is stored',
      async () => {
        await api.send('other', `at ${Date.now()}`);
        return ((await newestRestorable(listerOf(bucket), await listSeriesNames(bucket), Date.now())) ?? 0) > sent_ms;
      },
      POLL_MS,
    );
    follower.child.kill();
    like(t, await follower.ended(), { status: 0, stderr: '' });

    const [{ spans }] = (await backup({ env: s3.env('lister') }, 'list', place, '--json').succeeded()).json;
    const reader = { cwd, env: s3.env('reader') };
    await backup(reader, 'verify', place, '--identity', 'key.txt').succeeded();
    await backup(reader, 'restore', place, '--identity', 'key.txt', '--data', 'restored').succeeded();
    const restored = await serve(t, join(cwd, 'restored'));
    await endHold(restored);
    t.deepEqual(bodiesOf(await restored.api.drain('orders')), ['a1', 'a2']);

    const contents: Buffer[] = [];
    for (const key of await keysOf(bucket, spans[0].series)) {
      if (key.includes('/resume-')) continue;
      writeFileSync(join(cwd, 'object'), (await bucket.get(key)) ?? '');
      contents.push(gunzipSync((await age('age', '-d', '-i', 'key.txt', 'object')).bytes));
    }
    t.true(contents.length >= 2 && contents[0]?.subarray(0, MAGIC.length).equals(MAGIC));

    await backup({ cwd, env: { PHXQUEUE_RECIPIENT: recipient } }, 'create', 'ours.age', '--url', url).succeeded();
    await age('age', '-d', '-i', 'key.txt', '-o', 'ours', 'ours.age');
    await backup({ cwd }, 'verify', 'ours', '--identity', 'key.txt').succeeded();
    await age('age', '-r', recipient, '-o', 'theirs.age', SAMPLE);
    const refused = await backup({ cwd }, 'restore', 'theirs.age', '--data', 'new').ended();
    t.is(refused.stderr, 'error: theirs.age is encrypted: pass the file with its secret key as --identity\n');
    await backup({ cwd }, 'verify', 'theirs.age', '--identity', 'key.txt').succeeded();
    const input = readFileSync(join(cwd, 'key.txt'), 'utf8');
    await backup({ cwd, input }, 'restore', 'theirs.age', '--identity', '-', '--data', 'new').succeeded();
  },
  ['age', 'age-keygen'],
);
