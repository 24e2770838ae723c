/** Whatever stops work shows on the overview, with its remedy. */
import type { ExecutionContext } from 'ava';
import { restoreHoldProblems, withProblems } from '../../../../src/ts/gateway/cluster/health.js';
import { newSecret } from '../../../../src/ts/protocol/queues/keys.js';
import { refusingUrl } from '../../../sdk/client/fake_server.js';
import { assertEventually, until } from '../../../support/waiting.js';
import { apiAt, browserTest, HOUR_MS, serve, sharedNode, Tab } from '../fixture.js';

const { url, api, fill } = sharedNode();

const bodies = (length: number) => Array.from({ length }, () => ({ body: '{}' }));

/** Follows the link of a warning, and checks that it lists just one queue. */
async function assertWarns(t: ExecutionContext, tab: Tab, warning: RegExp, row: RegExp): Promise<void> {
  await tab.visit('');
  await tab.page.locator('.notice', { hasText: warning }).getByRole('link', { name: 'Show it' }).click();
  await tab.sees('Show all queues');
  await assertEventually(t, () => tab.rows('Queues').count(), 1);
  await tab.row('Queues', row).waitFor();
}

browserTest('the messages of a queue without groups are counted, and the overview asks for a group', async (t) => {
  await fill('early', [...bodies(3), { body: '{}', delay_ms: HOUR_MS }], { groups: [] });
  await api('PUT', 'queues/empty', { groups: [] });
  const tab = await Tab.open(t, url());
  const tiles = () => tab.page.locator('.tiles').textContent();
  await assertWarns(t, tab, /1 queue has messages and no group.*add a group/, /^earlyNo group3010/);
  t.regex((await tiles()) ?? '', /^Ready3In flight0Delayed1/);
  await tab.follow('early');
  await tab.sees('No groups');
  await until('the queue shows the count', async () => /^Ready3In flight0Delayed1/.test((await tiles()) ?? ''));
  await api('PUT', 'queues/early/groups/default', {});
  await tab.visit('');
  await tab.row('Queues', /^early(No worker)?3010/).waitFor();
  t.is(await tab.page.getByText('no group').count(), 0);
  await api('DELETE', 'queues/early?force=true');
});

browserTest(
  'a pause, a hold, a stuck send and a missing worker each have a warning that lists the queue',
  async (t) => {
    await fill('forgotten', bodies(1));
    await fill('resting', bodies(1));
    await api('POST', 'queues/resting/groups/default/pause', {});
    await fill('limited', bodies(1));
    const [{ receipt }] = (await api('POST', 'queues/limited/receive', { wait_ms: 20_000 })).messages;
    await api('POST', 'queues/limited/release', { receipts: [receipt], delay_ms: HOUR_MS, hold: 'group' });
    await fill('full', [{ body: 'x'.repeat(3_000), delay_ms: HOUR_MS }], { max_bytes: 4_096 });
    await fill('sender', bodies(1));
    const { messages } = await api('POST', 'queues/sender/receive', { wait_ms: 20_000 });
    await api('POST', 'queues/sender/ack', {
      acks: [{ receipt: messages[0].receipt, send: [{ queue: 'full', body: 'x'.repeat(3_000) }] }],
    });

    const tab = await Tab.open(t, url());
    const paths = new Set<string>();
    tab.page.on('request', (request) => paths.add(/\/v1\/(\w+)/.exec(request.url())?.[1] ?? ''));
    await assertWarns(t, tab, /1 queue has a paused group.*resume the group/, /^restingPaused/);
    await assertWarns(t, tab, /on hold.*resume the group/, /^limitedOn hold/);
    await assertWarns(t, tab, /target queues have not taken.*make space/, /^senderSends wait/);
    await tab.sees(/Queue "full" refuses sends at its limit on max_bytes: consume or purge/);
    await assertWarns(t, tab, /no worker\. Start a worker/, /^forgottenNo worker/);
    t.false(paths.has('queues'));
    t.deepEqual([await tab.audit(), tab.problems], [[], []]);
  },
);

browserTest('a push receiver that is down and a stopped backup are warnings', async (t) => {
  await fill('hooks', bodies(20), { backoff_min_ms: 1 });
  await api('PUT', 'queues/hooks/groups/default/push', { url: await refusingUrl(t) });
  await api('POST', 'backup/marks', { pin: 'follower', stored_ms: Date.now() - HOUR_MS });
  const tab = await Tab.open(t, url());
  await tab.sees('The push receiver of group "default" of queue "hooks" is down. Repair it');
  await tab.row('Queues', /^hooksReceiver down/).waitFor();
  await tab.sees('No backup follower has stored a mark');
  t.deepEqual(tab.problems, []);
});

browserTest('a feature level that can be raised and a restore hold each name their command', async (t) => {
  const tab = await Tab.open(t, url());
  await tab.sees('The node is ready.');
  t.is(await tab.page.getByText('cluster upgrade').count(), 0);
  // A new cluster starts at the highest level and without a hold, so the test changes the reply.
  const json = await api('GET', 'cluster');
  json.stores[0].feature_level -= 1;
  json.stores[0].held = true;
  json.health = withProblems(json.health, restoreHoldProblems(json.stores));
  await tab.page.route('**/v1/cluster', (route) => route.fulfill({ json }));
  await tab.sees(/The feature level is \d+.*run phxqueue cluster upgrade/);
  await tab.sees(/^Held The cluster is held after a restore.*phxqueue backup resume/);
});

browserTest('with keys on and no majority, the console shows the verdict, its remedy and the nodes', async (t) => {
  const secret = newSecret();
  const cluster = await serve(t, { nodes: 3, args: ['--insecure'], env: { PHXQUEUE_ADMIN_KEY: secret } });
  const admin = apiAt(cluster.url, secret);
  await admin('PUT', 'queues/orders');
  await Promise.all([1, 2].map((index) => cluster.node(index).kill()));
  await until('the keys are stale', async () => (await admin('GET', 'whoami')).status_only === true, 500);

  const tab = await Tab.open(t, cluster.url);
  await tab.signIn(secret);
  await tab.sees(/There is no majority.*Start one of these nodes.*phxqueue recover/);
  await tab.page.reload();
  await tab.row('Nodes', cluster.node(2).address).getByText('Unreachable').waitFor();
  await tab.follow('Cluster');
  await tab.card('Masters').waitFor();
  t.deepEqual([await tab.audit(), tab.problems], [[], []]);

  cluster.node(1).start();
  await tab.follow('Keys');
  await tab.follow('Overview');
  await tab.row('Queues', 'orders').waitFor();
  t.is(await tab.page.getByText('cannot check your rights').count(), 0);
});
