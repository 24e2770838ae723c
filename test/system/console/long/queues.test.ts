/** Uses the views of queues and messages in Chromium, against one `phxqueue serve`. */
import { exec } from 'node:child_process';
import { promisify } from 'node:util';
import { FIFO, newQueue, sqsClient } from '../../../gateway/sqs/fixture.js';
import { like } from '../../../support/like.js';
import { assertEventually } from '../../../support/waiting.js';
import { browserTest, HOUR_MS, sharedNode, Tab } from '../fixture.js';

const { url, api, fill, handle } = sharedNode();

const numbered = (length: number) => Array.from({ length }, (_, at) => ({ key: `order-${at}.`, body: `body ${at}` }));

browserTest('an empty server shows commands that send the first message', async (t) => {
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
  like(t, JSON.parse(await run(2)).messages, [{ body: 'Hello, world' }]);
  t.deepEqual(tab.problems, []);
});

browserTest('shows a message that SQS has sent, with its attributes', async (t) => {
  const sqs = sqsClient(url());
  const { QueueUrl, name } = await newQueue(sqs, FIFO);
  const MessageAttributes = { source: { DataType: 'String', StringValue: 'the shop' } };
  const message = { QueueUrl, MessageBody: 'from SQS', MessageGroupId: 'order-7', MessageAttributes };
  const { MessageId } = await sqs.sendMessage(message);
  const tab = await Tab.open(t, url(), `queues/${name}/messages/${MessageId}`);
  for (const text of ['from SQS', 'order-7', 'the shop']) await tab.sees(text);
  t.deepEqual(tab.problems, []);
});

browserTest(
  'dead letters are redriven and dropped singly, by selection and all at once, each in its group',
  async (t) => {
    await fill('refunds', numbered(30), { groups: ['audit', 'default'], strict_order: false });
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

browserTest('a queue is paused, purged, replayed, changed and deleted, and destruction needs its name', async (t) => {
  await fill('emails', numbered(3));
  const group = () => api('GET', 'queues/emails/groups/default');
  const tab = await Tab.open(t, url(), 'queues/emails');
  await tab.press('Pause');
  await tab.row('Groups', 'Paused').waitFor();
  like(t, await group(), { paused: true });
  await tab.press('Resume');
  await tab.confirms('Resumed the group default.');

  await tab.press('Purge');
  await tab.page.getByLabel('to confirm').fill('email');
  await tab.page.keyboard.press('Enter');
  t.true(await tab.page.getByRole('dialog').getByRole('button', { name: 'Purge' }).isDisabled());
  like(t, await group(), { paused: false, ready: 3 });
  await tab.submit('Purge', { 'to confirm': 'emails' });
  await tab.confirms('Purged 3 messages.');
  await tab.press('Replay');
  await tab.submit('Replay', { 'to confirm': 'emails' });
  await tab.confirms('Replayed 3 messages.');
  like(t, await group(), { ready: 3 });

  const { messages } = await api('POST', 'queues/emails/receive', { wait_ms: 20_000 });
  await api('POST', 'queues/emails/ack', { receipts: [messages[0].receipt] });
  await api('POST', 'queues/emails/groups/default/purge', {});
  await tab.press('Replay');
  await tab.page.locator('[name="scope"]').selectOption('Those of the last purge');
  await tab.submit('Replay', { 'to confirm': 'emails' });
  await tab.confirms('Replayed 2 messages.');
  like(t, await group(), { ready: 2 });

  await tab.follow('Settings');
  await tab.press('Edit');
  await tab.submit('Save', { 'First backoff': '1.5s', Retention: '7d' });
  await tab.sees('1500ms');
  like(t, await api('GET', 'queues/emails'), {
    backoff_min_ms: 1_500,
    retention_ms: 168 * HOUR_MS,
    lease_ms: HOUR_MS,
  });
  await tab.press('Delete the queue');
  await tab.sees('This will destroy 2 unfinished messages.');
  await tab.submit('Delete', { 'to confirm': 'emails' });
  await tab.confirms('Deleted the queue emails.');
  await t.throwsAsync(group, { message: /queue_not_found/ });
  await tab.visit('queues/emails');
  await tab.sees('Not found');
});

browserTest('the keyboard alone sends a message, and the focus returns from the dialog', async (t) => {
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
  like(t, await handle('typed', 'ack'), [{ body: 'by keyboard' }]);
});

browserTest('the list of queues is filtered and sorted, and flags a backlog without a worker', async (t) => {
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

browserTest('a dead letter that is redriven or dropped is no longer selected', async (t) => {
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
