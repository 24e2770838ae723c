/** Runs the code flow and the device flow over HTTP, against a real provider. */
import { createHash } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { PROVIDER_CALLS_PER_S } from '../../../src/ts/gateway/sign_in/fair_queue.js';
import type { CodeFlow } from '../../../src/ts/gateway/sign_in/routes.js';
import { scratchFolder } from '../../support/folders.js';
import { like } from '../../support/like.js';
import { until } from '../../support/waiting.js';
import { advanceClusterTime } from '../auth/cluster_time.js';
import { ADMIN, type KeyedApi, type Reply } from '../auth/fixture.js';
import { HOUR_MS } from '../fixture.js';
import { type SignInSetup, secretsIn, startWithProvider } from './fixture.js';

async function start(api: KeyedApi): Promise<CodeFlow> {
  return (await api.call(null, 'POST /sign-in/code', { redirect_uri: `${api.gateway.url}/` })).body;
}

function finish(api: KeyedApi, callback_url: string, verifier: string): Promise<Reply> {
  return api.call(null, 'POST /sign-in/code/token', { callback_url, verifier });
}

async function signIn({ api, provider }: SignInSetup, name: string | null = 'ada'): Promise<Reply> {
  const { url, verifier } = await start(api);
  return finish(api, await provider.visit(url, name), verifier);
}

function poll(api: KeyedApi, device_code: string): Promise<Reply> {
  return api.call(null, 'POST /sign-in/device/token', { device_code });
}

function renew(api: KeyedApi, refresh_token: string, old_token: string | null = null): Promise<Reply> {
  return api.call(old_token, 'POST /sign-in/renew', { refresh_token });
}

async function signInDevice({ api, provider }: SignInSetup): Promise<Reply> {
  const device = await api.call(null, 'POST /sign-in/device');
  if (device.status !== 200) return device;
  await provider.visit(device.body.url, 'ada');
  return poll(api, device.body.device_code);
}

/** Asserts that the reply and the log give the reason, and that neither has a token. */
function assertRefused(
  t: ExecutionContext,
  { api, provider }: SignInSetup,
  reply: Reply,
  status: number,
  reason: RegExp,
): void {
  t.is(reply.status, status, reply.text);
  t.regex(reply.body.detail, reason);
  t.regex(api.lines.filter((line) => line.includes('action=signIn')).join('\n'), reason);
  t.deepEqual(secretsIn(reply.text + api.lines.join('\n'), provider), []);
}

for (const has_secret of [true, false]) {
  test.serial(
    `one gateway finishes the flows that another has begun, ${has_secret ? 'with' : 'without'} a secret`,
    async (t) => {
      const { api, provider, addGateway } = await startWithProvider(t, { has_secret });
      const other = await addGateway();
      const { url, verifier } = await start(api);
      t.false(url.includes(verifier));
      const by_code = await finish(other, await provider.visit(url, 'ada'), verifier);

      const device = await api.call(null, 'POST /sign-in/device');
      like(t, await poll(other, device.body.device_code), { status: 202, body: { slow_down: false } });
      await provider.visit(device.body.url, 'ada');
      const by_device = await poll(other, device.body.device_code);

      const person = { subject: 'ada', email: 'ada@example.com' };
      for (const reply of [by_code, by_device]) {
        like(t, reply, { status: 200, headers: { 'cache-control': 'no-store' }, body: { person } });
        like(t, (await api.call(reply.body.token, 'GET /v1/whoami')).body, { person, key: { name: 'on-call' } });
      }
      t.is(
        other.lines.filter((line) => /action=signIn outcome=ok .*ada@example.com.* address=127.0.0.1/.test(line))
          .length,
        2,
      );
      t.deepEqual(secretsIn([url, device.text, ...api.lines, ...other.lines].join('\n'), provider), []);
    },
  );
}

test.serial("a wrong state, or another browser's callback, gets 401 without a request to the provider", async (t) => {
  const setup = await startWithProvider(t);
  const { api, provider } = setup;
  const [own, other] = [await start(api), await start(api)];
  const callback = await provider.visit(own.url, 'ada');
  for (const [url, verifier] of [
    [callback.replace('state=', 'state=x'), own.verifier],
    [callback.replace('state=', 'other='), own.verifier],
    [callback, other.verifier],
    [callback, ''],
  ] as const) {
    assertRefused(t, setup, await finish(api, url, verifier), 401, /the state is wrong/);
  }
  t.false(provider.requests.includes('/token'));
  t.is((await finish(api, callback, own.verifier)).status, 200);
  like(t, (await finish(api, callback, own.verifier)).body, { status: 401, code: 'unauthorized' }, 'a code works once');
});

test.serial('a code is useless in another flow', async (t) => {
  const setup = await startWithProvider(t);
  const [own, other] = [await start(setup.api), await start(setup.api)];
  const callback = new URL(await setup.provider.visit(own.url, 'ada'));
  callback.searchParams.set('state', new URL(other.url).searchParams.get('state') ?? '');
  assertRefused(t, setup, await finish(setup.api, callback.href, other.verifier), 401, /invalid_grant/);
});

for (const [title, claims, status, reason] of [
  ['a wrong nonce', { nonce: 'other' }, 401, /nonce/],
  ['no nonce', { nonce: undefined }, 401, /nonce/],
  ['a wrong audience', { aud: 'other' }, 401, /audience/],
  ['a wrong issuer', { iss: 'https://other.example.com' }, 401, /issuer/],
  ['no mapped group', { groups: ['sales'] }, 403, /ada@example.com.* has no role.*sales/],
] as const) {
  test.serial(`a token with ${title} is refused, and the reply and the log say why`, async (t) => {
    const setup = await startWithProvider(t);
    setup.provider.changed_claims = claims;
    assertRefused(t, setup, await signIn(setup), status, reason);
  });
}

test.serial("the provider's own error is passed on", async (t) => {
  const setup = await startWithProvider(t);
  assertRefused(t, setup, await signIn(setup, null), 401, /access_denied \(the user has refused\)/);
});

test.serial('a wrong client secret is named', async (t) => {
  const setup = await startWithProvider(t);
  writeFileSync(setup.provider.secret_file ?? '', 'outdated');
  assertRefused(t, setup, await signIn(setup), 401, /invalid_client/);
});

test.serial('the secret goes into the form, and into HTTP Basic only if the provider refuses that', async (t) => {
  const setup = await startWithProvider(t);
  for (const takes_basic of [false, true]) {
    const ways: string[] = [];
    setup.provider.refuses = ({ has_basic }) => {
      ways.push(has_basic ? 'basic' : 'form');
      return has_basic !== takes_basic && 'invalid_client';
    };
    t.is((await signIn(setup)).status, 200);
    t.deepEqual(ways, takes_basic ? ['form', 'basic'] : ['form']);
    t.is((await signInDevice(setup)).status, 200);
  }
});

test.serial('the device flow sends no secret to a provider that refuses one there', async (t) => {
  const oidc_client_secret_file = join(scratchFolder(t), 'secret');
  writeFileSync(oidc_client_secret_file, 'secret');
  const setup = await startWithProvider(t, { has_secret: false }, { oidc_client_secret_file });
  setup.provider.refuses = ({ form, has_basic }) => (has_basic || form.has('client_secret')) && 'invalid_client';
  t.is((await signInDevice(setup)).status, 200);
  assertRefused(t, setup, await signIn(setup), 401, /invalid_client/);
});

test.serial('the device flow uses PKCE, and takes a link that is named verification_url', async (t) => {
  const setup = await startWithProvider(t);
  let challenge: string | null = null;
  setup.provider.link_name = 'verification_url';
  setup.provider.refuses = ({ path, form }) => {
    const proof = createHash('sha256')
      .update(form.get('code_verifier') ?? '')
      .digest('base64url');
    if (path === '/token') return proof !== challenge && 'invalid_grant';
    challenge = form.get('code_challenge');
    return form.get('code_challenge_method') !== 'S256' && 'invalid_request';
  };
  t.is((await signInDevice(setup)).status, 200);
});

test.serial('any gateway renews a sign-in of either flow, until the provider ends the session', async (t) => {
  const setup = await startWithProvider(t);
  const other = await setup.addGateway();
  for (const flow of [signIn, signInDevice]) {
    const renewed = await renew(other, (await flow(setup)).body.renewal.refresh_token);
    like(t, renewed, { status: 200, headers: { 'cache-control': 'no-store' } });
    like(t, (await other.call(renewed.body.token, 'GET /v1/whoami')).body, { person: { subject: 'ada' } });
    await setup.provider.endSessions();
    assertRefused(t, setup, await renew(setup.api, renewed.body.renewal.refresh_token), 401, /invalid_grant/);
  }
  t.deepEqual(secretsIn(other.lines.join('\n'), setup.provider), []);
});

test.serial("strangers' renewals do not use up the limit of a person who has a token", async (t) => {
  const setup = await startWithProvider(t);
  const { token, renewal } = (await signIn(setup)).body;
  const strangers = Array.from({ length: 50 }, () => renew(setup.api, 'unknown', `${token.slice(0, -8)}AAAAAAAA`));
  const [own] = await Promise.all([renew(setup.api, renewal.refresh_token, token), ...strangers]);
  t.is(own.status, 200);
});

test.serial(
  'a busy provider or a refused client ends no sign-in, and a client does not repeat that renewal',
  async (t) => {
    const setup = await startWithProvider(t);
    const { renewal } = (await signIn(setup)).body;
    for (const code of ['too_many_requests', 'invalid_client']) {
      setup.provider.refuses = () => code;
      like(t, await renew(setup.api, renewal.refresh_token), { status: 503, body: { outcome_unknown: true } });
    }
    setup.provider.refuses = () => false;
    t.is((await renew(setup.api, renewal.refresh_token)).status, 200);
  },
);

test.serial('a renewal cannot change the person', async (t) => {
  const setup = await startWithProvider(t, { people: { ada: ['sre'], bob: ['sre'] } });
  const [ada, bob] = [(await signIn(setup)).body, (await signIn(setup, 'bob')).body];
  assertRefused(t, setup, await renew(setup.api, bob.renewal.refresh_token, ada.token), 401, /another person/);
});

test.serial('a refresh token that the provider quotes reaches no reply or log', async (t) => {
  const setup = await startWithProvider(t);
  const { renewal } = (await signIn(setup)).body;
  setup.provider.refuses = ({ form }) => `invalid_grant: unknown token ${form.get('refresh_token')}`;
  assertRefused(t, setup, await renew(setup.api, renewal.refresh_token), 401, /unknown token \[secret\]/);
});

test.serial("offline_access becomes Google's parameters if the provider lacks that scope", async (t) => {
  for (const [scopes, expected] of [
    [
      ['openid', 'offline_access'],
      ['openid offline_access', null, 'consent'],
    ],
    [['openid'], ['openid', 'offline', 'consent']],
  ] as const) {
    const { api } = await startWithProvider(
      t,
      { configuration: { scopes: [...scopes] } },
      { oidc_scopes: 'offline_access' },
    );
    const { searchParams } = new URL((await start(api)).url);
    t.deepEqual(
      ['scope', 'access_type', 'prompt'].map((name) => searchParams.get(name)),
      [...expected],
    );
  }
});

test.serial('a sign-in with an offline token ends after 12 hours, which its holder cannot change', async (t) => {
  const setup = await startWithProvider(t, {}, { oidc_scopes: 'groups,offline_access' });
  const { api, provider } = setup;
  const first: string = (await signIn(setup)).body.renewal.refresh_token;
  await provider.endSessions();
  await advanceClusterTime(api.gateway, 11 * HOUR_MS);
  const renewed = await renew(api, first);
  t.is(renewed.status, 200, 'the provider renews it without a session');

  await advanceClusterTime(api.gateway, 2 * HOUR_MS);
  const second: string = renewed.body.renewal.refresh_token;
  for (const text of [second, `9${second}`, provider.tokens.at(-1) ?? '']) {
    assertRefused(t, setup, await renew(api, text), 401, /ends after 12 hours/);
  }
});

test.serial('a person who adds offline_access to the URL also gets only 12 hours', async (t) => {
  const setup = await startWithProvider(t);
  const { api, provider } = setup;
  const { url, verifier } = await start(api);
  const signInOffline = async (): Promise<string> => {
    const callback = await provider.visit(`${url.replace('scope=', 'scope=offline_access+')}&prompt=consent`, 'ada');
    return (await finish(api, callback, verifier)).body.renewal.refresh_token;
  };
  const without_end = (await signInOffline()).split('~').at(-1) ?? '';
  assertRefused(t, setup, await renew(api, without_end), 401, /ends after 12 hours/);

  const renewed = await renew(api, await signInOffline());
  await advanceClusterTime(api.gateway, 13 * HOUR_MS);
  assertRefused(t, setup, await renew(api, renewed.body.renewal.refresh_token), 401, /ends after 12 hours/);
});

test.serial('a revoked refresh token renews nothing', async (t) => {
  for (const oidc_scopes of ['groups', 'groups,offline_access']) {
    const setup = await startWithProvider(t, {}, { oidc_scopes });
    const { refresh_token } = (await signIn(setup)).body.renewal;
    t.deepEqual((await setup.api.call(null, 'POST /sign-in/revoke', { refresh_token })).body, { revoked: true });
    assertRefused(t, setup, await renew(setup.api, refresh_token), 401, /invalid_grant/);
  }
  const { api } = await startWithProvider(t, { configuration: { features: { revocation: { enabled: false } } } });
  t.deepEqual((await api.call(null, 'POST /sign-in/revoke', { refresh_token: 'any' })).body, { revoked: false });
});

test.serial('each gateway asks UserInfo once for the groups that an ID token lacks', async (t) => {
  const setup = await startWithProvider(t, {
    people: { ada: ['sre'], bob: ['sre'] },
    configuration: { conformIdTokenClaims: true },
  });
  const { api, provider } = setup;
  // This provider leaves the hash out of the ID tokens of the code flow.
  provider.adds_at_hash = true;
  const other = await setup.addGateway();
  const ada = (await signIn(setup)).body;
  const person = { subject: 'ada', email: 'ada@example.com', keys: ['on-call'] };
  for (const each of [api, other, other]) like(t, (await each.call(ada.token, 'GET /v1/whoami')).body, { person });
  t.is(provider.requests.filter((path) => path === '/me').length, 2);

  const { token } = (await renew(api, ada.renewal.refresh_token, ada.token)).body;
  provider.is_down = true;
  t.is((await api.call(token, 'GET /v1/whoami')).status, 503);
  provider.is_down = false;
  await until('the gateway asks again', async () => (await api.call(token, 'GET /v1/whoami')).status === 200, 100);

  const mixed = await api.call(`${token.split('~')[0]}~${ada.token.split('~')[1]}`, 'GET /v1/whoami');
  like(t, mixed.body, { status: 401, detail: 'the access token was not issued with the ID token' });
  provider.changed_claims = { sub: 'ada' };
  assertRefused(t, setup, await signIn(setup, 'bob'), 401, /UserInfo names another person/);
  t.deepEqual(secretsIn(other.lines.join('\n'), provider), []);
});

test.serial('while the provider is down, a sign-in says so and keys work', async (t) => {
  const setup = await startWithProvider(t);
  const { api, provider } = setup;
  const { url, verifier } = await start(api);
  const callback = await provider.visit(url, 'ada');
  provider.is_down = true;
  assertRefused(t, setup, await finish(api, callback, verifier), 503, /cannot reach the provider/);
  t.is((await api.call(null, 'POST /sign-in/device')).status, 503);
  t.is((await api.call(ADMIN, 'GET /v1/queues')).status, 200);

  provider.is_down = false;
  t.is((await finish(api, callback, verifier)).status, 200);
});

test.serial('a gateway that knows the provider sends no browser there while it is down', async (t) => {
  const setup = await startWithProvider(t);
  const { api, provider } = setup;
  await until('the gateway has read the provider', () => api.lines.some((line) => line.includes('people can sign in')));
  provider.is_down = true;
  const reply = await api.call(null, 'POST /sign-in/code', { redirect_uri: `${api.gateway.url}/` });
  assertRefused(t, setup, reply, 503, /cannot reach the provider/);
  provider.is_down = false;
  await until('a sign-in starts again', async () => (await start(api)).url !== undefined, 200);
});

test.serial('a provider without the device flow is named', async (t) => {
  const grant_types = ['authorization_code'];
  const clients = [
    { client_id: 'phxqueue', client_secret: 'unused', grant_types, redirect_uris: ['http://127.0.0.1/'] },
  ];
  const setup = await startWithProvider(t, {
    configuration: { clients, features: { deviceFlow: { enabled: false } } },
  });
  assertRefused(t, setup, await setup.api.call(null, 'POST /sign-in/device'), 409, /does not offer the device flow/);
});

for (const [title, configuration, options, scope] of [
  ['the scope groups', {}, {}, 'openid email groups'],
  ['the scope profile', { claims: { openid: ['sub'], profile: ['groups'] } }, {}, 'openid profile'],
  [
    'a scope from --oidc-scopes',
    { claims: { openid: ['sub'], teams: ['groups'] } },
    { oidc_scopes: 'teams' },
    'openid teams',
  ],
  [
    'the parameter claims',
    { conformIdTokenClaims: true, features: { claimsParameter: { enabled: true } } },
    {},
    'openid email groups',
  ],
] as const) {
  test.serial(`a sign-in gets the groups from a provider that gives them only for ${title}`, async (t) => {
    const setup = await startWithProvider(t, { configuration: structuredClone<object>(configuration) }, options);
    t.is(new URL((await start(setup.api)).url).searchParams.get('scope'), scope);
    t.is((await signIn(setup)).status, 200);
  });
}

test.serial('many calls of the public routes cause few requests to the provider, and few log lines', async (t) => {
  const { api, provider } = await startWithProvider(t);
  const { url, verifier } = await start(api);
  const callback = await provider.visit(url, 'ada');
  const steps: (() => Promise<unknown>)[] = [
    () => start(api),
    () => finish(api, callback.replace('code=', 'code=x'), verifier),
    () => api.call(null, 'POST /sign-in/device'),
    () => poll(api, 'unknown'),
    () => renew(api, 'unknown'),
    () => api.call(null, 'POST /sign-in/revoke', { refresh_token: 'unknown' }),
  ];
  const [requests, lines, began_ms] = [provider.requests.length, api.lines.length, performance.now()];
  await Promise.all(steps.flatMap((step) => Array.from({ length: 12 }, step)));
  // The bounds grow with the time, so a slow machine cannot exceed them. All code flows share one probe of two requests.
  const seconds = 1 + (performance.now() - began_ms) / 1_000;
  t.true(provider.requests.length - requests <= (PROVIDER_CALLS_PER_S + 2) * seconds);
  t.true(api.lines.slice(lines).filter((line) => line.includes('action=signIn')).length <= 2 * seconds);
});

test.serial('the routes are in the OpenAPI document, and refuse a URL that is not one', async (t) => {
  const { api } = await startWithProvider(t);
  const paths = Object.keys((await api.admin('GET /v1/openapi.json')).paths);
  t.is(paths.filter((path) => path.startsWith('/sign-in/')).length, 6);
  like(t, (await api.call(null, 'POST /sign-in/code', { redirect_uri: 'console' })).body, {
    status: 400,
    field: 'redirect_uri',
  });
  like(t, (await finish(api, 'http://', 'x')).body, { status: 400, field: 'callback_url' });
});
