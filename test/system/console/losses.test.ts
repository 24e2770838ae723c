/** A dialog of the console says what it destroys, in Chromium against one `phxqueue serve`. */
import { like } from '../../support/like.js';
import { browserTest, HOUR_MS, sharedNode, Tab } from './fixture.js';

const { url, api, fill, handle } = sharedNode({ args: ['--test-clock'] });

const exists = (queue: string): Promise<boolean> => api('GET', `queues/${queue}`).then(Boolean, () => false);

browserTest('a deletion counts the messages, dead letters and schedules that it destroys', async (t) => {
  await fill('counted', [{ body: '1' }], { groups: ['default', 'audit'] });
  await handle('counted', 'nack', { dead: true });
  await fill('counted', [{ body: '2' }, { body: '3', delay_ms: HOUR_MS }]);
  await api('PUT', 'queues/counted/schedules/yearly', { cron: '0 3 1 1 *', message: { body: '1' } });
  const tab = await Tab.open(t, url(), 'queues/counted');
  await tab.press('Delete', tab.row('Groups', 'audit'));
  await tab.sees('This will destroy 3 unfinished messages.');
  await tab.submit('Delete', { 'to confirm': 'counted' });
  await tab.confirms('Deleted the group audit.');
  await tab.follow('Settings');
  await tab.press('Delete the queue');
  await tab.sees('This will destroy 2 unfinished messages, 1 dead letter and 1 schedule.');
  await tab.submit('Delete', { 'to confirm': 'counted' });
  await tab.confirms('Deleted the queue counted.');
  t.false(await exists('counted'));
});

browserTest('a deletion asks again if work has arrived since it found none', async (t) => {
  await api('PUT', 'queues/late', { lease_ms: HOUR_MS });
  const tab = await Tab.open(t, url(), 'queues/late/settings');
  await tab.page.route(/queues\/late$/, async (route) => {
    if (route.request().method() === 'DELETE') await fill('late', [{ body: '1' }]);
    await route.continue();
  });
  await tab.press('Delete the queue');
  await tab.sees('It has no unfinished messages');
  await tab.submit('Delete', { 'to confirm': 'late' });
  await tab.sees('has 1 unfinished message');
  t.true(await exists('late'));
  await tab.submit('Destroy', { 'to confirm': 'late' });
  await tab.confirms('Deleted the queue late.');
});

browserTest('a protected queue is refused before its name is typed', async (t) => {
  await fill('kept', [{ body: '1' }], { protected: true });
  const tab = await Tab.open(t, url());
  const dialog = tab.page.getByRole('dialog');
  for (const [view, button] of [
    ['queues/kept', 'Delete'],
    ['queues/kept/settings', 'Delete the queue'],
  ] as const) {
    await tab.visit(view);
    await tab.press(button);
    await dialog.getByText('is protected').waitFor();
    t.is(await dialog.getByRole('textbox').count(), 0);
    await tab.press('Done');
  }
  await tab.visit('queues/kept/messages');
  for (const button of ['Purge all', 'Abort all']) {
    await tab.press(button);
    await dialog.getByText('is protected').waitFor();
    await tab.press('Cancel');
  }
});

browserTest('a retention below the age of the backlog asks first, also if the messages are in flight', async (t) => {
  await fill('aging', [{ body: '1' }, { body: '2' }]);
  await fill('running', [{ body: '1' }]);
  await api('POST', 'advance-time', { by_ms: 3 * HOUR_MS });
  await api('POST', 'queues/running/receive', { wait_ms: 60_000 });
  const tab = await Tab.open(t, url(), 'queues/aging/settings');
  await tab.press('Edit');
  await tab.submit('Save', { Retention: '4h', 'Maximum bytes': '10MB' });
  await tab.sees('10000000');
  for (const [queue, warning, before] of [
    ['aging', 'has 2 unfinished messages, and the oldest has waited for 3h', 4 * HOUR_MS],
    ['running', 'has 1 unfinished message.', null],
  ] as const) {
    await tab.visit(`queues/${queue}/settings`);
    await tab.page.getByRole('heading', { name: queue }).waitFor();
    await tab.press('Edit');
    await tab.submit('Save', { Retention: '1h' });
    await tab.sees(warning);
    like(t, await api('GET', `queues/${queue}`), { retention_ms: before });
    await tab.submit('Save', { 'to confirm': queue });
    await tab.page.getByRole('dialog').waitFor({ state: 'hidden' });
    like(t, await api('GET', `queues/${queue}`), { retention_ms: HOUR_MS });
  }
});
