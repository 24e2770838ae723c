/** Shows kinds, logs and progress in Chromium, against one `phxqueue serve`. */
import { dedupIdOfKind, KIND_HEADER } from '../../../src/ts/common/queue_api/message_fields.js';
import { toReason, withLog } from '../../../src/ts/sdk/leases/outcome.js';
import { assertEventually } from '../../support/waiting.js';
import { browserTest, HOUR_MS, PHONE, sharedNode, Tab } from './fixture.js';

const MARKUP = '<b id="injected">&%+#\n\u001b[2J';
const ON_ONE_LINE = '<b id="injected">&%+#\\n\\u001b[2J';

const { url, api, fill, handle } = sharedNode();

const ofKind = (kind: string, fields: object = {}) => ({ body: 'job', headers: { [KIND_HEADER]: kind }, ...fields });
const kinds = (tab: Tab, table: string) => tab.rows(table).locator('[data-label="Kind"]').allInnerTexts();

async function enterKind(tab: Tab, kind: string): Promise<void> {
  const input = tab.page.getByLabel('Kind', { exact: true });
  await input.fill(kind);
  await input.press('Enter');
}

browserTest('the list of messages shows kinds, selects by one, and finds a deduplication ID within one', async (t) => {
  await fill('jobs', [{ body: 'plain' }]);
  const tab = await Tab.open(t, url(), 'queues/jobs/messages');
  await tab.row('Messages', 'plain').waitFor();
  t.deepEqual(await kinds(tab, 'Messages'), []);
  const [id = ''] = await fill('jobs', [ofKind('mail', { dedup_id: dedupIdOfKind('mail', 'd') }), ofKind(MARKUP)]);
  await tab.press('Refresh');
  await assertEventually(t, () => kinds(tab, 'Messages'), ['–', 'mail', ON_ONE_LINE]);
  await tab.follow(ON_ONE_LINE);
  await assertEventually(t, () => kinds(tab, 'Messages'), [ON_ONE_LINE]);
  await enterKind(tab, 'none');
  await tab.sees('No messages of this kind');

  await tab.page.getByLabel('Find by').selectOption('Deduplication ID');
  await tab.page.getByLabel('Key or ID').fill('d');
  await enterKind(tab, 'mail');
  await tab.card('Message').getByText(id).waitFor();
  await tab.follow('mail');
  await assertEventually(t, () => kinds(tab, 'Messages'), ['mail']);
  await tab.visit('queues/jobs/search?contains=job');
  await assertEventually(t, () => kinds(tab, 'Search results'), ['mail', ON_ONE_LINE]);
  t.deepEqual(tab.problems, []);
});

browserTest('the dead letters of a kind continue after empty pages', async (t) => {
  await fill('failed', [ofKind('mail'), ofKind('resize')]);
  await handle('failed', 'nack', { dead: true, reason: 'declined' });
  const tab = await Tab.open(t, url(), 'queues/failed/dead-letters', PHONE);
  await assertEventually(t, () => kinds(tab, 'Dead letters'), ['mail', 'resize']);
  await tab.card('Errors').waitFor();
  t.true((await tab.buttons()).includes('Redrive all'));

  // The server finds no match in its first three replies.
  let empty = 3;
  await tab.page.route(/dead-letters\?kind=.*limit=25\b/, (route) =>
    empty-- > 0 ? route.fulfill({ json: { messages: [], next: 'default~' } }) : route.continue(),
  );
  await enterKind(tab, 'resize');
  await tab.sees('No match so far');
  await tab.press('Continue the search');
  await assertEventually(t, () => kinds(tab, 'Dead letters'), ['resize']);
  t.deepEqual(
    (await tab.buttons()).filter((text) => / all/.test(text)),
    ['Redrive all matching', 'Drop all matching'],
  );
  await tab.row('Errors', 'declined1Redrive 1').waitFor();
  t.deepEqual(await tab.audit(), []);
  await tab.follow('Clear the filters');
  await assertEventually(t, () => kinds(tab, 'Dead letters'), ['mail', 'resize']);
  t.deepEqual(tab.problems, []);
});

browserTest('a waiting message shows its kind, its progress and the log of each attempt as text', async (t) => {
  const [id] = await fill('logged', [ofKind(MARKUP)]);
  await handle('logged', 'nack', { delay_ms: 0, reason: withLog('', 'line\n'.repeat(20)) });
  const { messages } = await api('POST', 'queues/logged/receive', { wait_ms: 20_000 });
  const receipts = [messages[0].receipt];
  await api('POST', 'queues/logged/extend', { receipts, lease_ms: HOUR_MS, progress: MARKUP });
  const reason = withLog(toReason(new Error('late')), `one\n${MARKUP}`);
  await api('POST', 'queues/logged/nack', { receipts, delay_ms: HOUR_MS, reason });

  const tab = await Tab.open(t, url(), `queues/logged/messages/${id}`, PHONE);
  await tab.seesStatus('Retrying');
  await tab.card('Message').getByRole('link', { name: ON_ONE_LINE }).waitFor();
  const event = (title: string) => tab.page.locator('.timeline > li').filter({ hasText: title });
  const part = (title: string, label: string) =>
    event(title).locator(`details:has(> summary:text-is("${label}")) > pre`);
  const escaped = MARKUP.replace('\u001b', '\\u001b');
  for (const shown of [part('Retrying', 'Progress'), part('Attempt 2', 'Log')]) t.true(await shown.isVisible());
  t.is(await part('Retrying', 'Progress').textContent(), escaped);
  t.is(await part('Attempt 2', 'Log').textContent(), `one\n${escaped}`);
  t.regex((await part('Attempt 2', 'Stack trace').textContent()) ?? '', /^Error: late(?:\n +at .*)+$/);

  await event('Attempt 1').getByText('The worker gave no reason.').waitFor();
  t.deepEqual(await event('Attempt 1').locator('summary').allInnerTexts(), ['Log']);
  t.false(await part('Attempt 1', 'Log').isVisible());
  t.is(await tab.page.locator('#injected').count(), 0);
  t.deepEqual([await tab.audit(), tab.problems], [[], []]);
});

browserTest("a group's kinds are shown as text, survive an edit exactly, and can be removed", async (t) => {
  const path = 'queues/filtered/groups/default';
  const odd = [' padded ', '"quoted"', MARKUP];
  await fill('filtered', [ofKind('early')]);
  await api('PATCH', path, { kinds: odd });
  await fill('filtered', [ofKind('unwanted')]);
  const tab = await Tab.open(t, url(), 'queues/filtered', PHONE);
  await tab.row('Groups', '3 kinds').waitFor();
  t.is(await tab.page.locator('dt:text-is("Unmatched") + dd').textContent(), '1');
  const input = tab.page.locator('textarea[name="kinds"]');
  await tab.press('Add a group');
  await input.fill('mail');
  await tab.submit('Add', { Name: 'mailer' });
  await tab.row('Groups', /mailer.*1 kind/).waitFor();

  await tab.visit(path);
  await tab.card('Kinds').getByText(ON_ONE_LINE).waitFor();
  await tab.press('Edit kinds');
  const text = await input.inputValue();
  await input.fill('"open');
  await tab.submit('Save');
  await tab.sees(/is not a JSON string/);
  await input.fill(`${text}\n\n mail \n`);
  await tab.submit('Save');
  await tab.card('Kinds').getByText('mail').waitFor();
  t.deepEqual((await api('GET', path)).kinds, [...odd, 'mail']);
  t.deepEqual([await tab.page.locator('#injected').count(), await tab.audit()], [0, []]);
  await tab.press('Edit kinds');
  await input.fill('');
  await tab.submit('Save');
  await tab.card('Kinds').getByText('No filter').waitFor();
  t.deepEqual(tab.problems, []);
});

for (const [hold, badge] of [
  ['tenant', '1 tenant on hold'],
  ['group', 'On hold until'],
] as const) {
  browserTest(`the hold of a ${hold} has a badge and a status, and Resume ends it`, async (t) => {
    const queue = `held-${hold}`;
    const job = ofKind('mail', { tenant: 'acme' });
    const [, id] = await fill(queue, [job, job]);
    const { messages } = await api('POST', `queues/${queue}/receive`, { max: 1, wait_ms: 20_000 });
    await api('POST', `queues/${queue}/release`, { receipts: [messages[0].receipt], delay_ms: HOUR_MS, hold });
    const tab = await Tab.open(t, url(), `queues/${queue}/messages/${id}`, PHONE);
    await tab.seesStatus('On hold');
    await tab.sees(/The hold ends at/);
    for (const path of [`queues/${queue}/groups/default`, `queues/${queue}`]) {
      await tab.visit(path);
      await tab.card(path.endsWith('default') ? 'Kinds' : 'Groups').waitFor();
      await tab.page.getByText(badge).waitFor();
      t.deepEqual(await tab.audit(), []);
    }
    await tab.press('Resume');
    await tab.page.getByText(badge).waitFor({ state: 'detached' });
    t.deepEqual(
      (await tab.buttons()).filter((text) => /Pause|Resume/.test(text)),
      ['Pause'],
    );
    t.deepEqual(tab.problems, []);
  });
}
