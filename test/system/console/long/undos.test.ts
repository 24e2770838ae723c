/** Workflows with undos in Chromium, against one `phxqueue serve`. */
import { chargedOrder } from '../../../gateway/undo_orders.js';
import { browserTest, HOUR_MS, sharedNode, Tab } from '../fixture.js';

const { url, api } = sharedNode();

async function newOrders(queue: string) {
  await api('PUT', `queues/${queue}`, { lease_ms: HOUR_MS });
  return () => chargedOrder((path, body) => api('POST', `queues/${queue}/${path}`, body));
}

browserTest('the timeline shows what an abort would undo, what has been undone, and when it is too late', async (t) => {
  const charge = await newOrders('orders');
  const [order, shipped] = [await charge(), await charge()];
  await shipped.ship();
  const tab = await Tab.open(t, url(), `queues/orders/messages/${order.id}`);
  await tab.sees('Can be undone');
  t.is(await tab.page.getByText('Undo pending').count(), 0);
  await tab.sees('The workflow began under version 3. An abort would undo charge.');
  await tab.press('Abort');
  await tab.sees('In the group default, an abort undoes charge.');
  await tab.submit('Abort');
  await tab.confirms('The workflow runs its undos, and then ends.');
  await tab.seesStatus('Aborting');
  await tab.sees('Undo pending');
  await order.undo();
  await tab.seesStatus('Undoing');
  await order.step({ name: 'phxqueue:undo:charge' });
  await tab.sees('undo of charge');
  await tab.sees(/^Undone$/);
  t.deepEqual(await tab.audit(), []);
  await tab.visit(`queues/orders/messages/${shipped.id}`);
  await tab.sees('An abort is too late, for example because a final step has begun.');
  await tab.press('Abort');
  await tab.submit('Abort');
  await tab.sees('The abort is too late');
  t.deepEqual(tab.problems, []);
});

browserTest('a forced abort says that the undos were skipped', async (t) => {
  const order = await (await newOrders('forced'))();
  await order.postpone();
  await api('POST', `queues/forced/messages/${order.id}/abort`, { force: true });
  const tab = await Tab.open(t, url(), `queues/forced/messages/${order.id}`);
  await tab.seesStatus('Aborted');
  await tab.sees('The undos were skipped. It has not undone charge.');
  await tab.sees('Undo skipped');
  t.notRegex((await tab.page.locator('main').textContent()) ?? '', /Undo pending|yet to undo|would undo/);
});

browserTest('a forced abort of a running workflow does not show it as undoing', async (t) => {
  const order = await (await newOrders('running'))();
  await api('POST', `queues/running/messages/${order.id}/abort`, { force: true });
  const tab = await Tab.open(t, url(), `queues/running/messages/${order.id}`);
  await tab.seesStatus('Aborting');
  t.deepEqual(tab.problems, []);
});

browserTest('the dialogs say what they have left out, and remove it if the operator asks for that', async (t) => {
  const charge = await newOrders('payments');
  const [, deleted, dead] = [await charge(), await charge(), await charge()];
  await dead.fail();
  const confirmed = { 'to confirm': 'payments' };
  const tab = await Tab.open(t, url(), 'queues/payments/groups/default');
  const seesLeftOut = async (button: string, verb: string, text: string): Promise<void> => {
    await tab.press(button);
    await tab.submit(verb, confirmed);
    await tab.sees(text);
    await tab.press('Done');
  };
  const force = async (button: string, verb: string, text: string): Promise<void> => {
    await tab.press(button);
    await tab.page.getByLabel('Also remove workflows with undos pending').check();
    await tab.submit(verb, confirmed);
    await tab.confirms(text);
  };
  await seesLeftOut('Replay', 'Replay', 'Left out 3 workflows with undos that have not succeeded.');
  await seesLeftOut('Purge', 'Purge', 'Left out 2 workflows with undos pending.');
  await tab.visit(`queues/payments/messages/${deleted.id}`);
  await force('Delete the message', 'Delete', 'Deleted the message.');
  await tab.visit('queues/payments/groups/default');
  await force('Purge', 'Purge', 'Purged 1 message.');
  await tab.visit('queues/payments/dead-letters');
  await seesLeftOut('Drop all', 'Drop', 'Left out 1 workflow with undos pending.');
  await force('Drop all', 'Drop', 'Dropped 1 dead letter.');
  t.deepEqual(tab.problems, []);
});

browserTest('a postponed workflow names the version that a worker needs, also while it is aborted', async (t) => {
  const order = await (await newOrders('postponed'))();
  await order.postpone();
  const tab = await Tab.open(t, url(), `queues/postponed/messages/${order.id}`);
  await tab.seesStatus('Postponed');
  await tab.sees('deploy one of at least version 3.');
  await api('POST', `queues/postponed/messages/${order.id}/abort`, {});
  // The first postponement after an abort has no delay, because its worker may have missed the abort.
  for (let run = 0; run < 2; run += 1) {
    const { messages } = await api('POST', 'queues/postponed/receive', { wait_ms: 20_000 });
    await api('POST', 'queues/postponed/release', { receipts: [messages[0].receipt], delay_ms: HOUR_MS });
  }
  const later = await Tab.open(t, url(), `queues/postponed/messages/${order.id}`);
  await later.seesStatus('Undoing');
  await later.sees('A worker has postponed it.');
  await later.sees('deploy one of at least version 3.');
  t.true((await api('GET', `queues/postponed/messages/${order.id}`)).groups[0].postponed);
});
