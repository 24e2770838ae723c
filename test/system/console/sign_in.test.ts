/** Signs the console in at a real provider. */
import { once } from 'node:events';
import { createServer, request } from 'node:http';
import type { ExecutionContext } from 'ava';
import type { Page, Route } from 'playwright-core';
import { freePorts } from '../../../harness/free_ports.js';
import { PROXY_PREFIX, TestProvider } from '../../../harness/oidc_provider.js';
import { advanceClusterTime } from '../../gateway/auth/cluster_time.js';
import { ADMIN } from '../../gateway/auth/fixture.js';
import { expireTokens, secretsIn, startWithProvider } from '../../gateway/sign_in/fixture.js';
import { until } from '../../support/waiting.js';
import { browserTest, HOUR_MS, PHONE, serve, Tab } from './fixture.js';

/** Starts a proxy that adds a prefix, and resolves to its URL. `urlFor` chooses the gateway of each request. */
async function startProxy(t: ExecutionContext, urlFor: (path: string) => string): Promise<string> {
  const server = createServer((incoming, outgoing) => {
    const { method, headers, url = '' } = incoming;
    const path = url.slice(PROXY_PREFIX.length);
    const forwarded = request(urlFor(path), { method, headers, path }, (reply) => {
      reply.pipe(outgoing.writeHead(reply.statusCode ?? 502, reply.headers));
    });
    incoming.pipe(forwarded.on('error', () => outgoing.destroy()));
  });
  const [port] = await freePorts(1);
  await once(server.listen(port, '127.0.0.1'), 'listening');
  t.teardown(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${port}${PROXY_PREFIX}`;
}

browserTest('a person signs in through a load balancer, returns to their view, and signs out', async (t) => {
  const { api, provider, addGateway } = await startWithProvider(t);
  const other = await addGateway();
  await api.fillQueue('orders');
  const url = await startProxy(t, (path) => (path === '/sign-in/code' ? other : api).gateway.url);
  const view = 'queues/orders/messages?state=ready';
  const tab = await Tab.open(t, url, view, PHONE);
  const visited: string[] = [];
  tab.page.on('request', (each) => visited.push(each.url()));
  await tab.sees('Use single sign-on');
  t.deepEqual(await tab.audit(), []);

  await tab.signInAs(provider, 'ada');
  await tab.sees('ready body in orders');
  t.is(tab.page.url(), `${url}/#/${view}`);
  t.deepEqual(await tab.audit(), []);
  await tab.page.reload();
  await tab.sees('ada@example.com');
  t.deepEqual(secretsIn([...visited, ...api.lines, ...other.lines].join('\n'), provider), []);
  t.deepEqual(tab.problems, []);

  await tab.page.goto(`${url}/?code=other&state=other`);
  await tab.sees('ada@example.com');
  t.is(tab.page.url(), `${url}/`, "someone else's callback ends no session");

  await Promise.all([tab.page.waitForResponse(/sign-in\/revoke/), tab.press('Sign out')]);
  const refresh_token = provider.tokens.at(-1);
  t.is((await api.call(null, 'POST /sign-in/renew', { refresh_token })).status, 401, 'it is revoked');
  t.is(await tab.page.evaluate('sessionStorage.length + localStorage.length'), 0);
  await tab.signIn(ADMIN);
  await tab.follow('Keys');
  await tab.sees('on-call');
});

browserTest('the console offers to sign in again when its only token has expired, and keeps the view', async (t) => {
  const { api, provider } = await startWithProvider(t, { configuration: { issueRefreshToken: () => false } });
  const tab = await Tab.open(t, api.gateway.url, 'cluster');
  await tab.signInAs(provider, 'ada');
  await advanceClusterTime(api.gateway, 2 * HOUR_MS);
  await tab.page
    .getByRole('alert')
    .getByText(/expired/)
    .waitFor();

  // The provider's clock has not moved. It still knows the person, and asks nothing.
  provider.changed_claims = { exp: Math.floor((Date.now() + 3 * HOUR_MS) / 1_000) };
  await tab.press('Use single sign-on');
  await tab.sees('ada@example.com');
  t.is(tab.page.url(), `${api.gateway.url}/#/cluster`);
});

browserTest('a tab and its copy renew their sign-in until the provider ends the session', async (t) => {
  const setup = await startWithProvider(t);
  const { api, provider } = setup;
  const tab = await Tab.open(t, api.gateway.url, 'cluster');
  await tab.signInAs(provider, 'ada');
  // A window that a page opens gets a copy of its storage.
  const [copy] = await Promise.all([tab.page.waitForEvent('popup'), tab.page.evaluate('void open(location.href)')]);
  const pages = [tab.page, copy];
  const visited: string[] = [];
  for (const page of pages) page.on('request', (each) => visited.push(each.url()));
  const showsPerson = (page: Page): Promise<void> => page.getByRole('banner').getByText('ada@example.com').waitFor();
  await showsPerson(copy);

  for (const hours of [2, 4]) {
    const before = provider.tokens.length;
    await expireTokens(setup, hours);
    await until('the token is renewed', () => provider.tokens.length > before);
    const hasToken = async (page: Page) =>
      (await page.evaluate("sessionStorage['phxqueue.api_key']")) === provider.tokens[before];
    for (const page of pages) await until('the tab has the new token', () => hasToken(page));
    await Promise.all(pages.map((page) => page.reload().then(() => showsPerson(page))));
    t.is(provider.tokens.length, before + 3, 'one renewal');
  }

  await provider.endSessions();
  await expireTokens(setup, 6);
  await tab.page
    .getByRole('alert')
    .getByText(/expired.*invalid_grant/)
    .waitFor();
  t.is(await tab.page.evaluate('sessionStorage.length + localStorage.length'), 0);
  t.deepEqual(secretsIn([...visited, ...api.lines].join('\n'), provider), []);
});

browserTest('a copy of a tab that has slept through a renewal never sends the used refresh token', async (t) => {
  const setup = await startWithProvider(t);
  const { api, provider } = setup;
  const url = `${api.gateway.url}/#/cluster`;
  const tab = await Tab.open(t, api.gateway.url, 'cluster');
  await tab.signInAs(provider, 'ada');
  const [copy] = await Promise.all([tab.page.waitForEvent('popup'), tab.page.evaluate('void open(location.href)')]);
  const showsPerson = (page: Page): Promise<void> => page.getByRole('banner').getByText('ada@example.com').waitFor();
  await showsPerson(copy);
  // Like a discarded tab, a page that is elsewhere keeps its storage and gets no news.
  const sleep = (page: Page) => page.goto(`${provider.issuer}/.well-known/openid-configuration`);
  const renewWithoutCopy = async (hours: number): Promise<void> => {
    await sleep(copy);
    const before = provider.tokens.length;
    await expireTokens(setup, hours);
    const hasNewToken = async () =>
      (await tab.page.evaluate("sessionStorage['phxqueue.api_key']")) === provider.tokens[before];
    await until('the tab has the new token', hasNewToken, 100);
  };

  await renewWithoutCopy(2);
  await copy.goto(url);
  await showsPerson(copy);

  await renewWithoutCopy(4);
  await sleep(tab.page);
  await copy.goto(url);
  await copy
    .getByRole('alert')
    .getByText(/A copy of this tab has renewed it/)
    .waitFor();
  t.is(provider.requests.filter((path) => path === '/token').length, 3, 'the sign-in and two renewals');
});

browserTest('the page names an account without a role, and lets the person choose another', async (t) => {
  const { api, provider } = await startWithProvider(t);
  const tab = await Tab.open(t, api.gateway.url, 'cluster');
  await tab.press('Use single sign-on');
  await provider.logIn(tab.page, 'bob');
  await tab.sees('The account "bob@example.com" has no role');
  await tab.press('Use another account');
  await provider.logIn(tab.page, 'ada');
  await tab.page.getByRole('banner').getByText('ada@example.com').waitFor();
  t.is(tab.page.url(), `${api.gateway.url}/#/cluster`);
});

browserTest('the page shows that it waits for the provider, until that fails', async (t) => {
  const { api } = await startWithProvider(t);
  const tab = await Tab.open(t, api.gateway.url);
  const held = new Promise<Route>((resolve) => void tab.page.route('**/sign-in/code', resolve));
  await tab.press('Use single sign-on');
  await tab.sees('Waiting for the provider');
  await (await held).abort();
  await tab.sees('does not answer');
  t.is(await tab.page.getByText('Waiting for the provider').count(), 0);
});

browserTest('the page says why a sign-in has failed', async (t) => {
  const { api, provider } = await startWithProvider(t);
  const { url } = api.gateway;
  const tab = await Tab.open(t, url, 'cluster');
  const shows = (reason: RegExp): Promise<void> => tab.page.getByRole('alert').getByText(reason).waitFor();

  await tab.press('Use single sign-on');
  await tab.press('Refuse');
  await shows(/access_denied \(the user has refused\)/);
  t.is(tab.page.url(), `${url}/#/cluster`);

  await tab.press('Use single sign-on');
  await provider.logIn(tab.page, 'bob');
  await shows(/sales/);

  provider.changed_claims = { aud: 'other' };
  await tab.press('Use single sign-on');
  await shows(/audience/);

  // Ada signs in elsewhere, and gets this browser to open her callback.
  const { body } = await api.call(null, 'POST /sign-in/code', { redirect_uri: `${url}/` });
  await tab.page.goto(await provider.visit(body.url, 'ada'));
  await shows(/state is wrong/);
  t.is(tab.page.url(), `${url}/`);
  t.is(await tab.page.evaluate('sessionStorage.length'), 0);
});

browserTest('while the provider is down, the page of a node says so and takes a key', async (t) => {
  const provider = await TestProvider.start({ people: {} });
  t.teardown(() => provider.close());
  provider.is_down = true;
  const { url } = await serve(t, { args: provider.flags({ sre: 'on-call' }), env: { PHXQUEUE_ADMIN_KEY: ADMIN } });
  const tab = await Tab.open(t, url);
  await tab.press('Use single sign-on');
  t.regex(String(await tab.page.getByRole('alert').textContent()), /provider/);
  await tab.signIn(ADMIN);
  await tab.sees('Sign out');
});
