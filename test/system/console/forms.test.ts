/** The forms of the console do what they show, in Chromium against one `phxqueue serve`. */
import type { Locator } from 'playwright-core';
import { KIND_HEADER } from '../../../src/ts/common/queue_api/message_fields.js';
import { like } from '../../support/like.js';
import { assertEventually } from '../../support/waiting.js';
import { browserTest, sharedNode, startReceiver, Tab } from './fixture.js';

const { url, api, fill, handle } = sharedNode({ args: ['--test-clock'] });

const job = (kind: string, tenant?: string) => ({ body: '1', headers: { [KIND_HEADER]: kind }, tenant });
const counts = (queue: string) => api('GET', `queues/${queue}/groups/default`);
const input = (tab: Tab, name: string): Locator => tab.page.getByRole('dialog').locator(`[name="${name}"]`);

for (const [view, table, verb, done] of [
  ['messages', 'Messages', 'Abort', 'Aborted 1 message.'],
  ['dead-letters', 'Dead letters', 'Redrive', 'Redrove 1 dead letter.'],
] as const) {
  browserTest(`an action on ${view} has the filter that was typed without Enter`, async (t) => {
    await fill(view, [job('export', 'acme'), job('export', 'globex'), job('mail', 'acme')]);
    if (view === 'dead-letters') await handle(view, 'nack', { dead: true });
    const tab = await Tab.open(t, url(), `queues/${view}/${view}`);
    await assertEventually(t, () => tab.rows(table).count(), 3);
    const tenant = tab.page.getByLabel('Tenant', { exact: true });
    await tenant.fill('acme');
    await tab.page.getByRole('link', { name: 'export', exact: true }).first().click();
    await tab.press(`${verb} all matching`);
    await tab.submit(verb);
    await tab.confirms(done);
    await tab.visit(`queues/${view}/${view}`);
    await assertEventually(t, () => tenant.inputValue(), '');
    t.deepEqual(tab.problems, []);
  });
}

browserTest('a replay counts and brings back the skipped messages, or a whole purge of old ones', async (t) => {
  await fill('replayed', [job('mail')]);
  await handle('replayed', 'ack');
  await api('PATCH', 'queues/replayed/groups/default', { kinds: ['mail'] });
  await fill('replayed', [job('export'), job('export')]);
  await api('PATCH', 'queues/replayed/groups/default', { kinds: null });
  const tab = await Tab.open(t, url(), 'queues/replayed');
  const replay = async (scope: string, count: number): Promise<void> => {
    await tab.press('Replay');
    await input(tab, 'scope').selectOption(scope);
    await tab.sees(`This will replay ${count} messages.`);
    await tab.submit('Replay', { 'to confirm': 'replayed' });
    await tab.confirms(`Replayed ${count} messages.`);
    like(t, await counts('replayed'), { ready: count });
  };
  await replay('The skipped ones since a time', 2);
  await api('POST', 'advance-time', { by_ms: 3 * 3_600_000 });
  await fill('replayed', [job('mail')]);
  await api('POST', 'queues/replayed/groups/default/purge', {});
  await replay('Those of the last purge', 3);
});

browserTest('a cluster that cannot count a replay yet can still replay', async (t) => {
  await fill('uncounted', [job('mail')]);
  await handle('uncounted', 'ack');
  const tab = await Tab.open(t, url(), 'queues/uncounted');
  const refusal = {
    status: 409,
    contentType: 'application/problem+json',
    body: '{"code":"upgrade_required","detail":"raise"}',
  };
  await tab.page.route(/replay$/, (route) =>
    route.request().postDataJSON().dry_run ? route.fulfill(refusal) : route.continue(),
  );
  await tab.press('Replay');
  await tab.submit('Replay', { 'to confirm': 'uncounted' });
  await tab.confirms('Replayed 1 message.');
  like(t, await counts('uncounted'), { ready: 1 });
});

browserTest('a dialog neither replaces nor brings back what has changed since it opened', async (t) => {
  const [push, schedule] = ['queues/stale/groups/default/push', 'queues/stale/schedules/nightly'];
  await api('PUT', 'queues/stale', {});
  await api('PUT', push, { url: 'http://127.0.0.1:1/old', headers: { 'x-token': 'secret' } });
  const tab = await Tab.open(t, url(), 'queues/stale/groups/default');
  await tab.press('Rotate the secret');
  await api('PUT', push, { url: 'http://127.0.0.1:1/new' });
  await tab.submit('Rotate');
  await tab.takeSecret();
  like(t, await api('GET', push), { url: 'http://127.0.0.1:1/new', header_count: 1 });
  await tab.press('Rotate the secret');
  await api('DELETE', push);
  await tab.submit('Rotate');
  await tab.page.getByRole('dialog').getByText('does not push').waitFor();

  await api('PUT', schedule, { cron: '0 3 * * *', message: { body: '1' } });
  await tab.visit('queues/stale/schedules');
  await tab.press('Edit', tab.row('Schedules', 'nightly'));
  await api('DELETE', schedule);
  await tab.submit('Save');
  await tab.sees('has been deleted meanwhile');

  await tab.visit('');
  await tab.press('New queue');
  await tab.submit('Create', { Name: 'stale' });
  await tab.sees('There already is a queue stale.');
});

browserTest('a message is sent with its kind, found by a pasted text, and Back closes a dialog', async (t) => {
  await api('PUT', 'queues/kinds', {});
  await api('PATCH', 'queues/kinds/groups/default', { kinds: ['mail'] });
  const tab = await Tab.open(t, url(), 'queues/kinds/messages');
  await tab.press('Send a message');
  await tab.submit('Send', { Body: '"ORD-1"', Kind: 'mail' });
  await tab.confirms('Sent the message.');
  like(t, await counts('kinds'), { ready: 1 });
  await tab.follow('mail');
  await tab.press('Abort all matching');
  await tab.page.goBack();
  await tab.page.getByRole('dialog').waitFor({ state: 'hidden' });
  await tab.page.getByLabel('Search the messages').fill('ORD-1 ');
  await tab.press('Search');
  await tab.sees('Found 1 message.');
});

browserTest("a cleared override is gone, also if it equals the queue's value, or if the group pushes", async (t) => {
  const path = 'queues/cleared/groups/default';
  await api('PUT', 'queues/cleared', { lease_ms: 60_000, max_attempts: 7 });
  await api('PATCH', path, { lease_ms: 60_000, max_attempts: 3 });
  await api('PUT', `${path}/push`, { url: await startReceiver(t) });
  const tab = await Tab.open(t, url(), 'queues/cleared/settings');
  await tab.card('Overridden by the group default').getByText('Lease').waitFor();
  await tab.visit(path);
  await tab.press('Edit settings');
  const names = ['lease_ms', 'max_attempts', 'backoff_max_ms'];
  t.deepEqual(await Promise.all(names.map((name) => input(tab, name).inputValue())), ['1m', '3', '']);
  t.is(await input(tab, 'max_attempts').getAttribute('placeholder'), '100');
  await tab.submit('Save', { Lease: '', 'Maximum attempts': '' });
  await tab.confirms('Saved the settings.');
  const { groups } = await api('PATCH', 'queues/cleared', { lease_ms: 90_000 });
  like(t, groups[0], { lease_ms: 90_000, max_attempts: 100, overridden: undefined });
});

browserTest('a queue that someone else creates at the same moment is not reported as new', async (t) => {
  const tab = await Tab.open(t, url());
  await tab.page.route(/queues\/raced$/, async (route) => {
    if (route.request().method() === 'PUT') await api('PUT', 'queues/raced', {});
    await route.continue();
  });
  await tab.press('New queue');
  await tab.submit('Create', { Name: 'raced' });
  await tab.sees('There already is a queue raced.');
  t.is(await input(tab, 'name').getAttribute('aria-invalid'), 'true');
});

browserTest('the results of a search show an abort, also that of a delayed message in one group', async (t) => {
  await fill('found', [{ body: 'ORD-1' }, { body: 'ORD-2', delay_ms: 86_400_000 }], { groups: ['default', 'audit'] });
  const tab = await Tab.open(t, url(), 'queues/found/search?contains=ORD');
  await tab.press('Abort all matching');
  await tab.submit('Abort');
  await assertEventually(t, () => tab.rows('Search results').filter({ hasText: 'Aborted' }).count(), 2);
  await fill('found', [{ body: 'ORD-3' }]);
  await tab.press('Refresh');
  await tab.sees('Found 3 messages.');
});

browserTest('a schedule gets a kind and names the zone of its runs, and the focus stays in the view', async (t) => {
  const tab = await Tab.open(t, url(), '', { timezoneId: 'Asia/Tokyo' });
  const focused = () => tab.page.evaluate('document.activeElement.tagName');
  await tab.press('New queue');
  await tab.submit('Create', { Name: 'zoned' });
  await tab.sees('Add a group');
  await assertEventually(t, focused, 'MAIN');
  await tab.follow('Schedules');
  await tab.press('New schedule');
  await tab.submit('Save', { Name: 'yearly', When: '0 3 1 1 *', 'Time zone': 'UTC', Body: '1', Kind: 'mail' });
  await tab.sees('Next run (Asia/Tokyo)');
  await tab.row('Schedules', '01-01 12:00:00').waitFor();
  like(t, await api('GET', 'queues/zoned/schedules/yearly'), { message: { headers: { [KIND_HEADER]: 'mail' } } });
  await tab.press('Delete');
  await tab.submit('Delete', { 'to confirm': 'yearly' });
  await tab.sees('No schedules');
  await assertEventually(t, focused, 'MAIN');
  await tab.visit('?search=zoned+');
  await tab.row('Queues', 'zoned').waitFor();
});
