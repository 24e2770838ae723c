/** Uses the console in Chromium with API keys, with three nodes, and with a deployment from files. */
import { appendFile, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { freePorts } from '../../../../harness/free_ports.js';
import { LocalCluster } from '../../../../harness/local_cluster.js';
import { newSecret } from '../../../../src/ts/protocol/queues/keys.js';
import { LENIENT_PROPOSE_LIMITS } from '../../../support/topic_settings.js';
import { assertEventually, until } from '../../../support/waiting.js';
import { apiAt, browserTest, serve, Tab } from '../fixture.js';

browserTest('an admin creates a restricted key, which is offered only its actions until it is revoked', async (t) => {
  const admin_secret = newSecret();
  const { url } = await serve(t, { args: ['--require-keys'], env: { PHXQUEUE_ADMIN_KEY: admin_secret } });
  const api = apiAt(url, admin_secret);
  for (const queue of ['orders', 'payouts', 'salaries']) await api('PUT', `queues/${queue}`);
  await api('POST', 'queues/orders/send?key=order-1', {});
  const { messages } = await api('POST', 'queues/orders/receive', {});
  await api('POST', 'queues/orders/nack', { receipts: [messages[0].receipt], dead: true, reason: 'out of stock' });

  const admin = await Tab.open(t, url, 'keys');
  await admin.sees('needs an API key');
  t.deepEqual(await admin.audit(), []);
  await admin.signIn(admin_secret);
  await admin.press('New key');
  await admin.page.getByLabel('Right', { exact: true }).selectOption('receive');
  await admin.press('Add a right');
  await admin.page.getByLabel('Queues').last().fill('pay*');
  t.deepEqual(await admin.audit(), []);
  await admin.submit('Create', { Name: 'support', Queues: 'orders', Lifetime: '1d' });
  const secret = await admin.takeSecret();
  await admin.row('Keys', /support.*receive on orderssend on pay\*Active/).waitFor();
  t.deepEqual(await admin.audit(), []);

  const tab = await Tab.open(t, url);
  await tab.signIn(secret);
  await tab.row('Queues', 'orders').waitFor();
  await assertEventually(t, () => tab.page.getByRole('link').allInnerTexts(), [
    'PhxQueue',
    'Overview',
    'orders',
    '1',
    'payouts',
  ]);
  const views = [
    ['', 'payouts', []],
    ['queues/orders', 'Workers', ['Search']],
    ['queues/orders/dead-letters', 'out of stock', ['Search', 'Refresh']],
    [`queues/orders/messages/${messages[0].id}`, 'Attempt 1 failed', ['Search', 'JSON', 'Text', 'Hex', 'Copy']],
    ['queues/orders/settings', 'Lease', ['Search']],
    ['queues/payouts/messages', 'no right to read', ['Send a message']],
    ['keys', 'no right to see', []],
    ['cluster', 'no right to see', []],
  ] as const;
  for (const [path, text, buttons] of views) {
    await tab.visit(path);
    await tab.sees(text);
    await assertEventually(t, async () => [path, await tab.buttons()], [path, ['Sign out', ...buttons]]);
  }
  await tab.page.reload();
  await tab.follow('Overview');
  await tab.row('Queues', 'orders').waitFor();
  t.deepEqual([...admin.problems, ...tab.problems], []);

  await admin.press('Revoke', admin.row('Keys', 'support'));
  await admin.submit('Revoke', { 'to confirm': 'support' });
  await tab.page.getByRole('alert').getByText('revoked').waitFor();
  await tab.signIn(newSecret());
  await tab.sees('does not know the API key');

  const monitor = await api('POST', 'keys', { name: 'monitor', grants: [{ right: 'monitor', queues: 'pay*' }] });
  await tab.signIn(monitor.secret);
  await tab.sees('Messages per second');
  await assertEventually(t, () => tab.rows('Queues').getByRole('link').allInnerTexts(), ['payouts']);
  for (const each of [admin, tab]) await each.press('Sign out');
  for (const { page } of [admin, tab]) t.is(await page.evaluate('sessionStorage.length + localStorage.length'), 0);
});

browserTest('a killed node, a lost majority and a lost gateway are reported, and so is the recovery', async (t) => {
  const cluster = await serve(t, { nodes: 3 });
  const tab = await Tab.open(t, cluster.url);
  await tab.sees('All 3 nodes are ready.');
  await cluster.node(2).kill();
  await tab.sees(`Degraded Node ${cluster.node(2).address} cannot be reached.`);
  await tab.follow('Cluster');
  await tab.row('Nodes', cluster.node(2).address).getByText('Unreachable').waitFor();
  await tab.sees('Some nodes have not reported.');
  t.deepEqual(await tab.audit(), []);
  await cluster.node(1).kill();
  await tab.sees('Unavailable There is no majority');
  await tab.page.reload();
  await tab.sees('Unavailable There is no majority');
  t.deepEqual(tab.problems, []);

  await cluster.node(0).kill();
  await tab.sees(`Unknown ${cluster.node(0).listen} does not answer.`);
  for (const node of cluster.nodes) node.start();
  await tab.sees('All 3 nodes are ready.');
});

browserTest('a deployment from files shows its pub, and an added group shows what is sent', async (t) => {
  const folder = await mkdtemp(join(tmpdir(), 'phxqueue-console-'));
  const cluster = await LocalCluster.prepare({ folder, stores: 1, consumers: 0, topic: LENIENT_PROPOSE_LIMITS });
  t.teardown(async () => {
    await cluster.stop();
    await rm(folder, { recursive: true, force: true });
  });
  const [port] = await freePorts(1);
  const url = `http://127.0.0.1:${port}`;
  await appendFile(join(folder, 'etc/store_server.0.conf'), `\n[Api]\nPort = ${port}\n`);
  await cluster.start();
  await until('the API listens', () => cluster.storeLogged(0, `the HTTP API on ${url}`));

  const tab = await Tab.open(t, url);
  await tab.follow('pub-1');
  await tab.row('Groups', 'group-1By cursor').waitFor();
  await assertEventually(t, () => tab.buttons(), ['Send a message', 'Add a group']);
  await tab.follow('Messages');
  await tab.sees('consume by cursor');
  await tab.follow('Settings');
  await tab.sees('pub 1 of the configuration files');
  await assertEventually(t, () => tab.buttons(), ['Send a message']);

  await tab.follow('Summary');
  await tab.press('Add a group');
  await tab.submit('Add', { Name: 'audit' });
  await tab.press('Send a message');
  await tab.submit('Send', { Body: 'through the console' });
  await tab.row('Groups', /^group-1By cursor(No worker)?–1/).waitFor();
  await tab.row('Groups', /^audit(No worker)?01/).waitFor();
  await tab.follow('Messages');
  await tab.row('Messages', 'through the console').waitFor();
  await tab.follow('Cluster');
  await tab.row('Nodes', 'Ready').waitFor();
  await tab.visit('queues/pub-1/groups/audit');
  await tab.sees('No tenants');
  await tab.sees('No workers');
  t.deepEqual(tab.problems, []);
  await tab.visit('queues/pub-1/schedules');
  await tab.sees('Not available here');
});
