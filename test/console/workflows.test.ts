/** Follows a workflow in Chromium. */
import { connect } from '../../src/ts/client.js';
import { SILENT_LOGGER } from '../../src/ts/common/logger.js';
import { browserTest, HOUR_MS, PHONE, sharedNode, Tab } from './fixture.js';

const { url, api, fill } = sharedNode();

browserTest('a workflow shows its steps and children, takes a signal, and is aborted with its tree', async (t) => {
  const [id] = await fill('orders', [{ body: '{"items":23}' }], { backoff_min_ms: 5, backoff_max_ms: 5 });
  const client = await connect(url(), { logger: SILENT_LOGGER });
  t.teardown(() => client.close());
  const parcels = await client.createQueue<number>('parcels', { leaseMs: HOUR_MS, maxAttempts: 1 });
  let runs = 0;
  client.queue('orders').work(async ({ step }) => {
    await step.run('charge', () => ({ charge: 'ch_1' }));
    if (++runs === 1) throw new Error('the mail server is down');
    await step.waitFor('coupon', { timeoutMs: 5 });
    await step.waitFor('approved', { timeoutMs: HOUR_MS });
    await step.spawn(
      'parcels',
      parcels,
      Array.from({ length: 23 }, (_, body) => ({ body })),
    );
    await step.join('shipped');
  });
  parcels.work(async ({ body, step }) => {
    if (body === 21) throw new Error('no such address');
    if (body === 22) await step.sleep('restock', HOUR_MS);
    return `label-${body}`;
  });
  await api('POST', `queues/orders/messages/${id}/signals/rated`, {});

  const tab = await Tab.open(t, url(), `queues/orders/messages/${id}`);
  await tab.sees('Its step is approved');
  await tab.press('Send a signal');
  await tab.submit('Send', { Value: 'yes' });
  await tab.page.getByRole('dialog').getByRole('alert').getByText('JSON').waitFor();
  await tab.submit('Send', { Value: '{"by":"finance"}' });
  await tab.seesStatus('Waits for children');
  await tab.sees('21 of 23 acknowledged, 1 failed, 1 unfinished');
  t.deepEqual(await tab.page.locator('.timeline strong').allInnerTexts(), [
    'Sent',
    'charge',
    'Attempt 1 failed',
    'coupon',
    'approved',
    'parcels',
    'Waits for children',
  ]);
  for (const text of ['{"by":"finance"}', 'timed out', 'spawned 23 children', 'The signal rated']) await tab.sees(text);
  await tab.row('Children', '22parcelsUnfinished').getByRole('link').click();
  await tab.seesStatus('Sleeping');
  const child_url = tab.page.url();
  await tab.follow(id ?? '');

  await tab.press('Finished');
  await tab.row('Children', '"label-19"').waitFor();
  await tab.press('Next');
  await tab.row('Children', /Failed.*no such address/).waitFor();
  await tab.page.setViewportSize(PHONE.viewport);
  t.deepEqual(await tab.audit(), []);

  await tab.press('Abort');
  await tab.sees('also aborts its unfinished children');
  await tab.submit('Abort');
  await tab.seesStatus('Aborted');
  t.false((await tab.buttons()).includes('Send a signal'));
  await tab.page.goto(child_url);
  await tab.card('Message').getByText('Parent').waitFor();
  await tab.seesStatus('Aborted');
  t.deepEqual(
    tab.problems.filter((problem) => !problem.includes('status of 400')),
    [],
  );
});
