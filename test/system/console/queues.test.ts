/** Uses the views of queues and messages in Chromium, against one `phxqueue serve`. */

import { like } from '../../support/like.js';
import { browserTest, HOUR_MS, PHONE, sharedNode, Tab } from './fixture.js';

const MARKUP = '<img src=x onerror="document.title=1"><b id="injected">';

const { url, api, fill, handle } = sharedNode();

const numbered = (length: number) => Array.from({ length }, (_, at) => ({ key: `order-${at}.`, body: `body ${at}` }));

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
  like(t, failed, [{ body, key: 'order-42', headers: { source: 'shop' } }]);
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
  // The dead letter has blocked its key, so it returns to its place.
  like(t, (await handle('payments', 'ack'))[0], { id: failed[0].id, attempt: 1 });
  await tab.seesStatus('Acknowledged');

  await tab.follow('Messages');
  await tab.page.getByLabel('Find by').selectOption('ID');
  await tab.page.getByLabel('Key or ID').fill(failed[0].id);
  await tab.press('Find');
  await tab.page.reload();
  await tab.seesStatus('Acknowledged');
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
  for (const options of [{ colorScheme: 'light' } as const, PHONE]) {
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

browserTest('the browser refuses an inline script', async (t) => {
  const { page } = await Tab.open(t, url());
  const inject = `document.head.append(Object.assign(document.createElement('script'), { text: 'window.ran = true' }))`;
  await page.evaluate(inject);
  t.is(await page.evaluate('window.ran'), undefined);
});
