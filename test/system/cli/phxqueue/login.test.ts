/** Signs the command line in at a real provider. */
import { chmodSync, existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { advanceClusterTime } from '../../../gateway/auth/cluster_time.js';
import { ADMIN, addKeyedGateway, startStore } from '../../../gateway/auth/fixture.js';
import { HOUR_MS } from '../../../gateway/fixture.js';
import { expireTokens, type SignInSetup, secretsIn, startWithProvider } from '../../../gateway/sign_in/fixture.js';
import { scratchFolder } from '../../../support/folders.js';
import { like } from '../../../support/like.js';
import { PHXQUEUE, Run } from '../../../support/processes.js';
import { until } from '../../../support/waiting.js';

function linkOf({ stderr }: Run): string {
  return /http\S+/.exec(stderr)?.[0] ?? '';
}

function makeDue(file: string): void {
  writeFileSync(file, readFileSync(file, 'utf8').replace(/"due_ms":[\d.]+/, '"due_ms":0'));
}

/** A user with an empty home folder. */
function newUser(t: ExecutionContext, url: string) {
  const home = scratchFolder(t);
  function start(line: string, env: NodeJS.ProcessEnv = {}, wrapper: readonly string[] = []): Run {
    const [command = '', ...args] = [...wrapper, PHXQUEUE, ...line.split(' ')];
    const run = new Run(command, args, {
      env: { HOME: home, XDG_CONFIG_HOME: undefined, PHXQUEUE_URL: url, BROWSER: 'true', ...env },
    });
    t.teardown(() => void run.child.kill());
    return run;
  }

  /** Follows the link that the command prints. A null name refuses. */
  async function logIn({ provider }: SignInSetup, name: string | null, line = 'login'): Promise<Run> {
    const run = start(line);
    await run.prints('redirect URI', 'stderr');
    await fetch(await provider.visit(linkOf(run), name));
    return run.ended();
  }
  return { file: join(home, '.config/phxqueue/logins.json'), start, logIn };
}

test('login stores a private token for its URL alone, which yields to a key, and logout deletes it', async (t) => {
  const setup = await startWithProvider(t);
  const [{ url }, { url: other_url }] = [setup.api.gateway, (await setup.addGateway()).gateway];
  const { file, start, logIn } = newUser(t, url);
  const login = await logIn(setup, 'ada');
  t.regex(login.stdout, /^Signed in as ada@example.com for as long as the provider renews/, login.stderr);
  t.deepEqual(secretsIn(login.stdout + login.stderr, setup.provider), []);
  t.is(statSync(file).mode & 0o777, 0o600);
  t.deepEqual(
    secretsIn(readFileSync(file, 'utf8'), setup.provider),
    setup.provider.tokens.toSpliced(1, 1),
    'all but the access token',
  );

  await start(`queue list --url ${url}/`).succeeded();
  t.is((await start('queue create orders').ended()).status, 1, 'the person is no admin');
  await start('queue create orders', { PHXQUEUE_API_KEY: ADMIN }).succeeded();
  // The other gateway would accept the token.
  for (const urls of [other_url, `${url},${other_url}`]) {
    t.regex((await start(`queue list --url ${urls}`).ended()).stderr, /needs an API key/);
  }

  t.deepEqual((await start(`logout --json --url ${other_url}`).succeeded()).json, [{ was_signed_in: false }]);
  like(t, await start('logout').succeeded(), { stdout: 'Signed out.\n', stderr: '' });
  t.false(existsSync(file));
  const refresh_token = setup.provider.tokens.at(-1);
  t.is((await setup.api.call(null, 'POST /sign-in/renew', { refresh_token })).status, 401, 'it is revoked');
});

test('logout deletes the tokens while the provider is down, and says that they are not revoked', async (t) => {
  const setup = await startWithProvider(t);
  const { file, start, logIn } = newUser(t, setup.api.gateway.url);
  await logIn(setup, 'ada');
  setup.provider.is_down = true;
  t.regex((await start('logout').succeeded()).stderr, /not revoked: .*cannot reach the provider/);
  t.false(existsSync(file));
});

test('a command with a read-only folder uses its token to the end, and leaves the refresh token unused', async (t) => {
  const setup = await startWithProvider(t);
  const { file, start, logIn } = newUser(t, setup.api.gateway.url);
  // Root could write to any folder.
  const wrapper = process.getuid?.() === 0 ? ['setpriv', '--bounding-set=-dac_override'] : [];
  await logIn(setup, 'ada');
  makeDue(file);
  chmodSync(dirname(file), 0o500);
  await start('queue list', {}, wrapper).succeeded();
  await expireTokens(setup, 2);
  t.regex((await start('queue list', {}, wrapper).ended()).stderr, /logins.json cannot be written \(EACCES\)/);
  t.is(setup.provider.tokens.length, 3);
  chmodSync(dirname(file), 0o700);
  await start('queue list', {}, wrapper).succeeded();
});

test('a token works for each of its URLs, and says to log in again once it has expired without a refresh token', async (t) => {
  const setup = await startWithProvider(t, { configuration: { issueRefreshToken: () => false } });
  const { gateway } = setup.api;
  const { start, logIn } = newUser(t, gateway.url);
  const login = await logIn(setup, 'ada', `login --url ${(await setup.addGateway()).gateway.url},${gateway.url}`);
  t.regex(login.stdout, /^Signed in as ada@example.com until 20/);
  await start('queue list').succeeded();
  await advanceClusterTime(gateway, 2 * HOUR_MS);
  const { status, stderr } = await start('queue list').ended();
  t.is(status, 1);
  t.regex(stderr, /expired.*"phxqueue login"/s);
});

test('parallel commands renew a sign-in once, and access ends with the session at the provider', async (t) => {
  const setup = await startWithProvider(t);
  const { api, provider } = setup;
  const { file, start, logIn } = newUser(t, api.gateway.url);
  const renewals = (): number => provider.requests.filter((path) => path === '/token').length - 1;
  await logIn(setup, 'ada');
  makeDue(file);
  await Promise.all([1, 2, 3].map(() => start('queue list').succeeded()));
  t.is(renewals(), 1);

  // Only the cluster knows that this token has expired.
  await expireTokens(setup, 2);
  await start('queue list').succeeded();
  t.is(renewals(), 2);

  makeDue(file);
  provider.is_down = true;
  await start('queue list').succeeded();
  provider.is_down = false;

  await provider.endSessions();
  await expireTokens(setup, 4);
  const { status, stderr } = await start('queue list').ended();
  t.is(status, 1);
  t.regex(stderr, /cannot renew your sign-in.*invalid_grant.*"phxqueue login"/s);
  t.deepEqual(secretsIn(stderr + api.lines.join('\n'), provider), []);
  t.is((await logIn(setup, 'ada')).status, 0);
});

test('a command that is running outlasts its token', async (t) => {
  const setup = await startWithProvider(t, { people: { ada: ['workers'] } }, { oidc_role: ['workers=worker'] });
  const { api } = setup;
  await api.newKey({ receive: '*' }, { name: 'worker' });
  const { start, logIn } = newUser(t, api.gateway.url);
  await start('queue create orders', { PHXQUEUE_API_KEY: ADMIN }).succeeded();
  await logIn(setup, 'ada');
  const run = start('receive orders --follow --ack');
  await api.admin('POST /v1/queues/orders/messages', { messages: [{ body: 'before' }] });
  await run.prints('before');
  await expireTokens(setup, 2);
  await api.admin('POST /v1/queues/orders/messages', { messages: [{ body: 'afterwards' }] });
  await run.prints('afterwards');
  t.true(setup.provider.tokens.length > 3);
});

test('a login that fails says why, and stores nothing', async (t) => {
  const setup = await startWithProvider(t);
  const { file, logIn } = newUser(t, setup.api.gateway.url);
  for (const [name, reason] of [
    ['bob', /error: .*bob@example.com.*sales.*--change-account/s],
    [null, /error: .*access_denied/],
  ] as const) {
    const { status, stderr } = await logIn(setup, name);
    t.is(status, 1);
    t.regex(stderr, reason);
  }
  t.false(existsSync(file));
});

test('login opens the browser, and waits on loopback for its own sign-in, also beside another login', async (t) => {
  const { provider, api } = await startWithProvider(t);
  const browser = join(scratchFolder(t), 'browser');
  writeFileSync(browser, '#!/bin/sh\nprintf %s "$1" > "$0.new" && mv "$0.new" "$0.url"\n', { mode: 0o700 });
  await newUser(t, api.gateway.url).start('login').prints('redirect URI', 'stderr');
  const run = newUser(t, api.gateway.url).start('login', { BROWSER: browser });
  await until('the browser opens', () => existsSync(`${browser}.url`));
  const callback = await provider.visit(readFileSync(`${browser}.url`, 'utf8'), 'ada');
  t.is((await fetch(callback.replace('state=', 'state=x'))).status, 404);
  t.regex(await (await fetch(callback)).text(), /You are signed in/);
  t.regex((await run.succeeded()).stdout, /^Signed in as ada@example.com/);
  t.false(provider.requests.includes('/device/auth'));
});

test('login --change-account makes the provider ask for the account', async (t) => {
  const { api } = await startWithProvider(t);
  const run = newUser(t, api.gateway.url).start('login --change-account');
  await run.prints('redirect URI', 'stderr');
  t.is(new URL(linkOf(run)).searchParams.get('prompt'), 'login');
});

test('login uses the device flow over SSH', async (t) => {
  const { provider, api } = await startWithProvider(t);
  const run = newUser(t, api.gateway.url).start('login', { BROWSER: undefined, SSH_CONNECTION: 'yes' });
  await run.prints('confirm the code', 'stderr');
  await until('the command polls', () => provider.requests.includes('/token'));
  await provider.visit(linkOf(run), 'ada');
  t.regex((await run.succeeded()).stdout, /^Signed in as ada@example.com/);
});

test('a login outlasts a poll that the provider does not answer', async (t) => {
  const { provider, api } = await startWithProvider(t);
  const run = newUser(t, api.gateway.url).start('login --device');
  await run.prints('confirm the code', 'stderr');
  provider.is_down = true;
  await run.prints('trying again', 'stderr');
  provider.is_down = false;
  await provider.visit(linkOf(run), 'ada');
  t.regex((await run.succeeded()).stdout, /^Signed in as ada@example.com/);
});

test('login says that a server has no provider, and a damaged file of tokens stops no command', async (t) => {
  const { gateway } = await addKeyedGateway(t, await startStore(t), {});
  const { file, start } = newUser(t, gateway.url);
  t.regex((await start('login').ended()).stderr, /has no OpenID Connect provider/);
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, '[{"token": secret', { mode: 0o600 });
  t.is((await start('queue list --json').succeeded()).stderr, `warning: ${file} is damaged: delete it\n`);
});
