/** Uses the views of queues and messages in Chromium, against one `phxqueue serve`. */
import { exec } from 'node:child_process';
import { promisify } from 'node:util';
import { FIFO, newQueue, sqsClient } from '../gateway/sqs/fixture.js';
import { IS_FULL } from '../support/tiers.js';
import { assertEventually } from '../support/waiting.js';
import { browserTest, fullBrowserTest, HOUR_MS, PHONE, sharedNode, Tab } from './fixture.js';

const MARKUP = '<img src=x onerror="document.title=1"><b id="injected">';

const { url, api, fill, handle } = sharedNode();

const numbered = (length: number) => Array.from({ length }, (_, at) => ({ key: `order-${at}.`, body: `body ${at}` }));

fullBrowserTest('an empty server shows commands that send the first message', async (t) => {
  const tab = await Tab.open(t, url());
  await tab.sees('The node is ready.');
  await tab.sees('Send your first message');
  t.deepEqual(await tab.audit(), []);
  const run = async (step: number): Promise<string> => {
    const command = await tab.page.locator('li code').nth(step).textContent();
    return (await promisify(exec)(command ?? '', { env: { ...process.env, no_proxy: '*' } })).stdout;
  };
  await run(0);
  await tab.row('Queues', 'hello').waitFor();
  await run(1);
  t.like(JSON.parse(await run(2)).messages, [{ body: 'Hello, world' }]);
  t.deepEqual(tab.problems, []);
});

fullBrowserTest('shows a message that SQS has sent, with its attributes', async (t) => {
  const sqs = sqsClient(url());
  const { QueueUrl, name } = await newQueue(sqs, FIFO);
  const MessageAttributes = { source: { DataType: 'String', StringValue: 'the shop' } };
  const message = { QueueUrl, MessageBody: 'from SQS', MessageGroupId: 'order-7', MessageAttributes };
  const { MessageId } = await sqs.sendMessage(message);
  const tab = await Tab.open(t, url(), `queues/${name}/messages/${MessageId}`);
  for (const text of ['from SQS', 'order-7', 'the shop']) await tab.sees(text);
  t.deepEqual(tab.problems, []);
});

browserTest('a message is sent, fails, is found by its key, is redriven, and is then handled', async (t) => {
  const tab = await Tab.open(t, url());
  await tab.press('New queue');
  await tab.submit('Create', { Name: 'payments' });
  await tab.row('Groups', 'default').waitFor();
  await api('PATCH', 'queues/payments', { max_attempts: 1, lease_ms: HOUR_MS });
  await tab.press('Send a message');
  const body = '{"id":9007199254740993,"amount":10.50}';
  await tab.submit('Send', { Body: body, Key: 'order-42', Headers: 'source: shop', Delay: 'soon' });
  await tab.sees('The delay must be a duration');
  await tab.submit('Send', { Delay: '' });
  await tab.confirms('Sent the message.');
  const failed = await handle('payments', 'nack', { reason: 'card declined' });
  t.like(failed, [{ body, key: 'order-42', headers: { source: 'shop' } }]);
  await api('POST', 'queues/payments/messages', { messages: numbered(30) });

  await tab.follow('Messages');
  await tab.page.getByLabel('Key or ID').fill('order-42');
  await tab.press('Find');
  await tab.sees(/^1 message on this page/);
  await tab
    .row('Messages', /order-42.*Dead/)
    .getByRole('link')
    .click();
  await tab.card('Group default').getByText('card declined').waitFor();
  t.is(await tab.page.locator('pre').textContent(), '{\n  "id": 9007199254740993,\n  "amount": 10.50\n}');
  await tab.press('Hex');
  await tab.sees('7b 22 69 64 22 3a');
  await tab.press('Redrive');
  await tab.seesStatus('Ready');
  t.like((await handle('payments', 'ack')).at(-1), { id: failed[0].id, attempt: 1 });
  await tab.seesStatus('Acknowledged');

  await tab.follow('Messages');
  await tab.page.getByLabel('Find by').selectOption('ID');
  await tab.page.getByLabel('Key or ID').fill(failed[0].id);
  await tab.press('Find');
  await tab.page.reload();
  await tab.seesStatus('Acknowledged');
  t.deepEqual(tab.problems, []);
});

fullBrowserTest(
  'dead letters are redriven and dropped singly, by selection and all at once, each in its group',
  async (t) => {
    await fill('refunds', numbered(30), { groups: ['audit', 'default'] });
    for (const group of ['audit', 'default']) await handle('refunds', 'nack', { dead: true, reason: 'timeout' }, group);
    const counts = async () =>
      (await api('GET', 'queues/refunds')).groups.flatMap(({ ready, dead }: never) => [ready, dead]);
    const tab = await Tab.open(t, url(), 'queues/refunds/dead-letters');
    await tab.sees('25 of 60 dead letters');
    await tab
      .row('Dead letters', /order-0\.body 0timeoutaudit1/)
      .getByRole('button', { name: 'Redrive' })
      .dblclick({ delay: 150 });
    await tab.sees('25 of 59 dead letters');
    t.deepEqual(await counts(), [1, 29, 0, 30]);

    await tab.press('Next');
    await tab
      .row('Dead letters', /order-29\..*audit/)
      .getByRole('checkbox')
      .check();
    await tab
      .row('Dead letters', /order-3\..*default/)
      .getByRole('checkbox')
      .check();
    await tab.press('Drop 2 selected');
    await tab.submit('Drop', { 'to confirm': 'refunds' });
    await tab.confirms('Dropped 2 dead letters.');
    t.deepEqual(await counts(), [1, 28, 0, 29]);

    await tab.page.getByLabel('Group', { exact: true }).selectOption('default');
    await tab.sees('25 of 29 dead letters');
    await tab.press('Redrive all');
    await tab.submit('Redrive');
    await tab.sees('No dead letters');
    t.deepEqual(await counts(), [1, 28, 29, 0]);

    await tab.page.getByLabel('Group', { exact: true }).selectOption('All groups');
    await tab.press('Drop all');
    await tab.submit('Drop', { 'to confirm': 'refunds' });
    await tab.confirms('Dropped 28 dead letters.');
    t.deepEqual(await counts(), [1, 0, 29, 0]);
    await tab.visit('queues/refunds/messages?key=order-0.');
    for (const group of ['audit', 'default']) await tab.row('Messages', `${group}Ready`).waitFor();
    t.deepEqual(tab.problems, []);
  },
);

fullBrowserTest(
  'a queue is paused, purged, replayed, changed and deleted, and destruction needs its name',
  async (t) => {
    await fill('emails', numbered(3));
    const group = () => api('GET', 'queues/emails/groups/default');
    const tab = await Tab.open(t, url(), 'queues/emails');
    await tab.press('Pause');
    await tab.row('Groups', 'Paused').waitFor();
    t.like(await group(), { paused: true });
    await tab.press('Resume');
    await tab.confirms('Resumed the group default.');

    await tab.press('Purge');
    await tab.page.getByLabel('to confirm').fill('email');
    await tab.page.keyboard.press('Enter');
    t.true(await tab.page.getByRole('dialog').getByRole('button', { name: 'Purge' }).isDisabled());
    t.like(await group(), { paused: false, ready: 3 });
    await tab.submit('Purge', { 'to confirm': 'emails' });
    await tab.confirms('Purged 3 messages.');
    await tab.press('Replay');
    await tab.submit('Replay', { 'to confirm': 'emails' });
    await tab.confirms('Replayed 3 messages.');
    t.like(await group(), { ready: 3 });

    await tab.follow('Settings');
    await tab.press('Edit');
    await tab.submit('Save', { 'First backoff': '1.5s', Retention: '7d' });
    await tab.sees('1500ms');
    t.like(await api('GET', 'queues/emails'), {
      backoff_min_ms: 1_500,
      retention_ms: 168 * HOUR_MS,
      lease_ms: HOUR_MS,
    });
    await tab.press('Delete the queue');
    await tab.submit('Delete', { 'to confirm': 'emails' });
    await tab.confirms('Deleted the queue emails.');
    await t.throwsAsync(group, { message: /queue_not_found/ });
    await tab.visit('queues/emails');
    await tab.sees('Not found');
  },
);

fullBrowserTest('the keyboard alone sends a message, and the focus returns from the dialog', async (t) => {
  await api('PUT', 'queues/typed');
  const tab = await Tab.open(t, url(), 'queues/typed');
  const { keyboard } = tab.page;
  const focused = (): Promise<string> => tab.page.evaluate('document.activeElement.textContent');
  await tab.row('Groups', 'default').waitFor();
  for (let presses = 0; presses < 10 && (await focused()) !== 'Send a message'; presses += 1)
    await keyboard.press('Tab');
  await keyboard.press('Enter');
  await tab.page.getByRole('dialog').waitFor();
  await keyboard.type('by keyboard');
  await keyboard.press('Tab');
  await keyboard.press('Enter');
  await tab.confirms('Sent the message.');
  await assertEventually(t, focused, 'Send a message');
  t.like(await handle('typed', 'ack'), [{ body: 'by keyboard' }]);
});

fullBrowserTest('the list of queues is filtered and sorted, and flags a backlog without a worker', async (t) => {
  await fill('sorted-few', numbered(1));
  await fill('sorted-many', numbered(9));
  await api('PUT', 'queues/sorted-idle');
  const tab = await Tab.open(t, url());
  await tab.row('Queues', 'sorted-idle').waitFor();
  await tab.page.getByLabel('Filter by name').pressSequentially('SORTED');
  await tab.sees(/^3 queues$/);
  await tab.follow('Ready');
  await tab.page.reload();
  await tab.sees(/^3 queues$/);
  t.deepEqual(await tab.rows('Queues').getByRole('link').allInnerTexts(), ['sorted-many', 'sorted-few', 'sorted-idle']);
  await tab.follow(/^Show (it|them)$/);
  await tab.row('Queues', 'sorted-fewNo worker').waitFor();
  await tab.row('Queues', 'sorted-idle').waitFor({ state: 'detached' });
  t.deepEqual(tab.problems, []);
});

browserTest('every view shows markup as text, and passes axe-core in light, in dark and at phone width', async (t) => {
  const long = 'w'.repeat(200);
  const marked = { body: JSON.stringify({ MARKUP, long }), key: MARKUP + long, headers: { [MARKUP]: MARKUP } };
  await fill('marked', [marked], { tags: { note: MARKUP }, groups: ['default', long.slice(0, 80)] });
  const [{ id }] = await handle('marked', 'nack', { dead: true, reason: MARKUP + long });
  await api('POST', 'queues/marked/messages', { messages: [{ body: MARKUP }, { body_base64: '/wA=' }] });
  const views = [
    ['', 'Acked/s'],
    ['queues/marked', 'Messages per second'],
    ['queues/marked/groups/default', 'Workers'],
    ['queues/marked/messages', MARKUP],
    [`queues/marked/messages/${id}`, MARKUP],
    ['queues/marked/dead-letters', MARKUP],
    ['queues/marked/settings', MARKUP],
    ['queues/marked/schedules', 'No schedules'],
    ['cluster', 'No node has found'],
    ['keys', 'Keys are off'],
  ] as const;
  for (const options of IS_FULL ? [{ colorScheme: 'light' } as const, PHONE] : [PHONE]) {
    const tab = await Tab.open(t, url(), 'nowhere', options);
    for (const [path, text] of views) {
      await tab.visit('nowhere');
      await tab.sees('Page not found');
      await tab.visit(path);
      await tab.sees(text);
      t.is(await tab.page.locator('main img, #injected').count(), 0, path);
      t.deepEqual(await tab.audit(), [], path);
    }
    await tab.visit('queues/marked');
    await tab.press('Send a message');
    t.deepEqual(await tab.audit(), []);
    t.deepEqual(tab.problems, []);
  }
});

browserTest('every view escapes control characters and direction marks, but searches keep them', async (t) => {
  const text = 'pay\u202e\u009b\u2066\u200f\u001bme';
  const shown = 'pay\\u202e\\u009b\\u2066\\u200f\\u001bme';
  const message = { body: JSON.stringify({ [text]: text }), key: text, dedup_id: text, headers: { [text]: text } };
  await fill('reversed', [message], { tags: { [text]: text } });
  const [{ id }] = await handle('reversed', 'nack', { dead: true, reason: `${text}\nsecond line` });
  const tab = await Tab.open(t, url(), 'nowhere');
  const search = `messages?key=${encodeURIComponent(text)}`;
  for (const path of ['settings', 'dead-letters', search, `messages/${id}`]) {
    await tab.visit('nowhere');
    await tab.sees('Page not found');
    await tab.visit(`queues/reversed/${path}`);
    await tab.sees(shown);
    t.notRegex(await tab.page.locator('body').innerHTML(), /(?!\n)[\p{Cc}\p{Bidi_Control}]/u, path);
  }
  t.is(await tab.page.locator('.reason').textContent(), `${shown}\nsecond line`);
  await tab.follow(shown);
  await tab.sees(/^1 message on this page/);
});

fullBrowserTest('a dead letter that is redriven or dropped is no longer selected', async (t) => {
  await fill('again', numbered(3));
  await handle('again', 'nack', { dead: true });
  const tab = await Tab.open(t, url(), 'queues/again/dead-letters');
  const row = tab.row('Dead letters', 'order-0.');
  let failures = 0;
  // The list loads only after the message has failed again, so the row never disappears.
  await tab.page.route('**/dead-letters/redrive', async (route) => {
    const response = await route.fetch();
    await handle('again', 'nack', { dead: true, reason: `failure ${failures++}` });
    await route.fulfill({ response });
  });
  for (const [at, press] of [() => tab.press('Redrive 1 selected'), () => tab.press('Redrive', row)].entries()) {
    await row.getByRole('checkbox').check();
    await press();
    await tab.sees(`failure ${at}`);
    t.false(await row.getByRole('checkbox').isChecked());
  }

  // Another operator redrives it.
  await row.getByRole('checkbox').check();
  const { messages } = await api('GET', 'queues/again/dead-letters');
  const { id } = messages.find(({ key }: { key: string }) => key === 'order-0.');
  await api('POST', 'queues/again/dead-letters/redrive', { ids: [id] });
  await tab.press('Refresh');
  await row.waitFor({ state: 'detached' });
  await handle('again', 'nack', { dead: true });
  await tab.press('Refresh');
  t.false(await row.getByRole('checkbox').isChecked());

  await row.getByRole('checkbox').check();
  await tab.press('Drop 1 selected');
  await tab.submit('Drop', { 'to confirm': 'again' });
  await tab.sees('Redrive all');
  t.is(await tab.page.getByRole('checkbox', { checked: true }).count(), 0);
});

browserTest('the browser refuses an inline script', async (t) => {
  const { page } = await Tab.open(t, url());
  const inject = `document.head.append(Object.assign(document.createElement('script'), { text: 'window.ran = true' }))`;
  await page.evaluate(inject);
  t.is(await page.evaluate('window.ran'), undefined);
});
