/** Checks how a gateway serves the console's files. It needs neither a browser nor a store. */
import { readdirSync, readFileSync } from 'node:fs';
import { gzipSync } from 'node:zlib';
import test, { type ExecutionContext } from 'ava';
import { startGateway } from '../../src/ts/gateway/gateway.js';
import { consoleFiles } from '../../src/ts/gateway/process/console_files.js';
import { like } from '../support/like.js';

const BUNDLE = 'dist/src/console';
const COMPRESSED_BYTES_MAX = 200 * 1024;

async function start(t: ExecutionContext, folder?: URL): Promise<string> {
  const topology = () => ({ topic_id: 1, stores: [] });
  const gateway = await startGateway({ host: '127.0.0.1', port: 0, topology, plugins: [consoleFiles(folder)] });
  t.teardown(() => gateway.close());
  return gateway.url;
}

test('the console is smaller than 200 KiB when it is compressed', (t) => {
  const names = readdirSync(BUNDLE);
  const bytes = names.reduce((sum, name) => sum + gzipSync(readFileSync(`${BUNDLE}/${name}`)).length, 0);
  t.log(`${bytes} bytes`);
  t.true(names.includes('main.js'));
  t.true(bytes < COMPRESSED_BYTES_MAX);
});

test('the policy of the page allows only its own origin, and no inline script or frame', async (t) => {
  const { headers } = await fetch(await start(t));
  t.is(headers.get('content-type'), 'text/html; charset=utf-8');
  const policy = headers.get('content-security-policy')?.split('; ') ?? [];
  t.true(policy.includes("default-src 'none'") && policy.includes("frame-ancestors 'none'"));
  for (const directive of policy) t.regex(directive, /^[a-z-]+ '(?:self|none)'$/);
});

test('a file is compressed for a client that accepts it, and is not sent to one that has it', async (t) => {
  const url = `${await start(t)}/console/main.js`;
  for (const [accepted, encoding] of [
    ['br, gzip', 'gzip'],
    ['identity', null],
    ['gzip;q=0', null],
  ] as const) {
    const response = await fetch(url, { headers: { 'accept-encoding': accepted } });
    t.is(response.headers.get('content-encoding'), encoding);
    t.is(await response.text(), readFileSync(`${BUNDLE}/main.js`, 'utf8'));
    t.is((await fetch(url, { headers: { 'if-none-match': response.headers.get('etag') ?? '' } })).status, 304);
  }
});

test('a gateway without the bundle starts, and says how to build it', async (t) => {
  const response = await fetch(await start(t, new URL('missing/', import.meta.url)));
  like(t, await response.json(), { status: 404, detail: 'the console has not been built: run "npm run build"' });
});

test('a bundle that cannot be read is a failure of the server', async (t) => {
  const response = await fetch(await start(t, new URL('files.test.js/', import.meta.url)));
  like(t, await response.json(), { status: 500, code: 'internal' });
});
