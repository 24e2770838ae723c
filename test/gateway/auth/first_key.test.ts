/** How a cluster gets its first admin key, and another one after that is lost. */

import { existsSync } from 'node:fs';
import {
  chmod,
  type FileHandle,
  link,
  mkdir,
  open,
  readdir,
  readFile,
  rename,
  stat,
  symlink,
  writeFile,
} from 'node:fs/promises';
import { join } from 'node:path';
import { mock } from 'node:test';
import test from 'ava';
import { lineLogger, SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { type FirstKeyContext, type KeyOptions, offerFirstKey } from '../../../src/ts/gateway/auth/first_key.js';
import { protectApi } from '../../../src/ts/gateway/auth/protect_api.js';
import { newSecret } from '../../../src/ts/protocol/queues/keys.js';
import { REQUEST_FILE, requestAdminKey, serveKeyRequests } from '../../../src/ts/store/cluster/keys/key_recovery.js';
import { temporaryFolder } from '../../config/files.js';
import { STORE_ID, TOPIC_ID } from '../../store/requests.js';
import { like } from '../../support/like.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';
import { addGateway } from '../fixture.js';
import { ADMIN, addKeyedGateway, startStore } from './fixture.js';

test('beyond loopback, keys are always required, and plain text needs consent', (t) => {
  const isRequired = (port: Parameters<typeof protectApi>[0]) => protectApi(port, '--remedy').required;
  for (const host of ['127.0.0.1', 'localhost', '::1']) {
    for (const choice of [{}, { insecure: true }, { admin_key: '' }]) t.false(isRequired({ host, ...choice }));
    for (const choice of [{ require_keys: true }, { behind_tls_proxy: true }, { admin_key: ADMIN }]) {
      t.true(isRequired({ host, ...choice }));
    }
  }
  for (const host of ['0.0.0.0', '::', '10.0.0.1', 'queue.example']) {
    t.throws(() => isRequired({ host, require_keys: true }), { code: 'CONFIG', message: /plain text.*--remedy/ });
    for (const choice of [{ insecure: true }, { behind_tls_proxy: true }, { has_tls: true }]) {
      t.true(isRequired({ host, require_keys: false, ...choice }));
    }
  }
});

test.serial('of several gateways that start at once, exactly one writes the first key', async (t) => {
  const store = await startStore(t);
  const folder = join(store.folder, 'keys');
  await mkdir(folder);
  const starts = ['a', 'b', 'c'].map((name) =>
    addKeyedGateway(t, store, { required: true, admin_key_file: join(folder, name) }),
  );
  const apis = await Promise.all(starts);
  const [name = '', ...others] = await readdir(folder);
  t.deepEqual(others, []);
  t.is((await stat(join(folder, name))).mode & 0o777, 0o600);
  const secret = (await readFile(join(folder, name), 'utf8')).trim();
  for (const api of apis) t.is((await api.call(secret, 'GET /v1/keys')).body.keys.length, 1);
});

test.serial('the next start writes a first key that a crash left pending', async (t) => {
  const store = await startStore(t);
  await addKeyedGateway(t, store);
  const admin_key_file = join(store.folder, 'admin.key');
  await writeFile(`${admin_key_file}.pending`, ADMIN, { mode: 0o600 });
  await addKeyedGateway(t, store, { required: true, admin_key_file });
  t.is(await readFile(admin_key_file, 'utf8'), `${ADMIN}\n`);
  t.false(existsSync(`${admin_key_file}.pending`));
});

test.serial('a malformed admin key turns nothing on, and a later one adds no key', async (t) => {
  const store = await startStore(t);
  const error = await t.throwsAsync(addKeyedGateway(t, store, { required: true, admin_key: 'hunter2' }));
  t.regex(error.message, /^PHXQUEUE_ADMIN_KEY must have 64/);
  t.notRegex(error.message, /hunter2/);
  await addKeyedGateway(t, store);
  const admin_key = newSecret();
  const later = await addKeyedGateway(t, store, { required: true, admin_key });
  t.is((await later.call(admin_key, 'GET /v1/keys')).status, 401);
  t.regex(later.lines[0] ?? '', /^warn PHXQUEUE_ADMIN_KEY is not a valid key/);
});

test.serial('access to a data folder gives a new admin key, but only by a private request file', async (t) => {
  const store = await startStore(t);
  const folder = store.dataFolder(0);
  t.is((await stat(folder)).mode & 0o777, 0o700);
  await t.throwsAsync(requestAdminKey(folder, TEST_TIMEOUT_MS), { message: /keys are off/ });
  await t.throwsAsync(requestAdminKey(store.folder, TEST_TIMEOUT_MS), { message: /give a node's data folder/ });
  const api = await addKeyedGateway(t, store);
  t.is((await api.call(ADMIN, 'DELETE /v1/keys/admin')).body.code, 'last_admin_key');
  await api.admin('DELETE /v1/keys/admin?force=true');

  const planted = join(folder, 'planted');
  await writeFile(planted, `phxqueue key request 1 ${'ab'.repeat(32)}`);
  await chmod(planted, 0o604);
  await rename(planted, join(folder, REQUEST_FILE));
  await store.until('the refusal', () => store.lines.some((line) => line.includes('is not private to this user')));

  const { id, secret } = await requestAdminKey(folder, TEST_TIMEOUT_MS);
  like(t, (await api.call(secret, 'GET /v1/keys')).body.keys, [{ state: 'revoked' }, { id, state: 'active' }]);
  t.true(store.lines.some((line) => line.includes(`audit action=recoverKey subject=${id}`)));

  const file = await open(folder);
  await file.close();
  const noSpace = () => Promise.reject(Object.assign(new Error('no space left on device'), { code: 'ENOSPC' }));
  const full = mock.method(Object.getPrototypeOf(file) as FileHandle, 'writeFile', noSpace);
  t.teardown(() => full.mock.restore());
  const later = await requestAdminKey(folder, TEST_TIMEOUT_MS);
  t.is((await api.call(later.secret, 'GET /v1/keys')).status, 200, 'a full disk does not prevent it');
  t.is(full.mock.callCount(), 2, 'neither the request nor the answer could be a file');
});

test.serial('a request that is a link must have one name, a digest and the owner of the node', async (t) => {
  const digest = Buffer.alloc(32).toString('base64url');
  /** Resolves to the line that a node logs for a link with this target. */
  const logOf = async (target: string, has_second_name = false): Promise<string> => {
    const folder = temporaryFolder(t);
    await symlink(target, join(folder, REQUEST_FILE));
    if (has_second_name) await link(join(folder, REQUEST_FILE), join(folder, 'second'));
    const lines: string[] = [];
    const logger = lineLogger((_level, line) => void lines.push(line));
    const serving = serveKeyRequests(folder, { callCatalog: async () => ({}) } as never, logger);
    await until('the node logs a line', () => lines.length > 0).finally(() => serving.stop());
    return lines.join();
  };
  for (const line of await Promise.all([logOf(digest, true), logOf(`${digest}A`)])) t.regex(line, /is not private/);
  const other_uid = (process.getuid?.() ?? 0) + 1;
  const getuid = mock.method(process as { getuid(): number }, 'getuid', () => other_uid);
  t.teardown(() => getuid.mock.restore());
  t.regex(await logOf(digest), /is not private/);
});

/** Makes one attempt against a catalog that must get no offer. `key` is what it has under every id. Returns the log. */
async function attemptWithoutOffer(options: KeyOptions, is_enabled: boolean, key?: object): Promise<string[]> {
  const lines: string[] = [];
  const context = {
    cache: { refresh: async () => undefined, is_enabled, get: () => key },
    connection: { callCatalog: () => Promise.reject(new Error('a key was offered')) },
    logger: lineLogger((_level, line) => lines.push(line)),
  };
  await offerFirstKey(context as unknown as FirstKeyContext, options);
  return lines;
}

test('a gateway that requires keys, but has none to offer, does not start without them', async (t) => {
  await t.throwsAsync(attemptWithoutOffer({}, false), { code: 'CONFIG', message: /^keys are off/ });
});

test('an existing key file is never replaced, and is reported if the cluster lacks its key', async (t) => {
  const options = { admin_key_file: join(temporaryFolder(t), 'admin.key') };
  t.deepEqual(await attemptWithoutOffer(options, true), []);
  await writeFile(options.admin_key_file, ADMIN);
  await t.throwsAsync(attemptWithoutOffer(options, false), { message: /may hold the key of another cluster/ });
  t.deepEqual(await attemptWithoutOffer(options, true, {}), []);
  t.regex(String(await attemptWithoutOffer(options, true)), /holds no key of this cluster/);
  t.is(await readFile(options.admin_key_file, 'utf8'), ADMIN);
});

test.serial('until the first key exists, a client is told to retry instead of to use another key', async (t) => {
  const store = await startStore(t);
  const { gateway, call } = await addGateway(t, store, {
    topology: () => ({ topic_id: TOPIC_ID, stores: [{ store_id: STORE_ID, addrs: store.addresses, scale: 100 }] }),
    keys: { required: true, admin_key_file: join(store.folder, 'missing', 'admin.key') },
    logger: SILENT_LOGGER,
  });
  await until('the gateway knows that there is no key', () => gateway.keys.cache.is_fresh);
  const { body } = await call('GET', '/v1/queues', undefined, { headers: { authorization: `Bearer ${ADMIN}` } });
  like(t, body, { status: 503, retryable: true });
});
