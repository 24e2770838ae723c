/** The lists are legible on a laptop, and the controls are large enough on a phone. */
import { KIND_HEADER } from '../../../../src/ts/common/queue_api/message_fields.js';
import { assertEventually } from '../../../support/waiting.js';
import { browserTest, PHONE, sharedNode, Tab } from '../fixture.js';

const { url, api, fill } = sharedNode();
const GROUPS = ['billing-service', 'shipping-service'];

/** The texts of a list that are cut, and the buttons that are out of view. */
const FIND_HIDDEN = `[...document.querySelectorAll('tbody :is(.summary > a, .reason, .clipped, button)')]
  .filter((each) => each.scrollWidth > each.clientWidth + 1 || each.scrollHeight > each.clientHeight + 1 ||
    each.getBoundingClientRect().right > each.closest('.card').getBoundingClientRect().right)
  .map((each) => each.textContent)`;

/** The controls below 44 px. A checkbox has the size of its label, and a link within a sentence is exempt. */
const FIND_SMALL = `[...document.querySelectorAll('button, input, select, summary, :is(nav, table, .notice, .actions) a')]
  .map((each) => (each.type === 'checkbox' ? each.closest('label') : each))
  .filter((each) => each.checkVisibility() && each.getBoundingClientRect().height < 44)
  .map((each) => each.outerHTML)`;

/** Makes four dead letters in each group, of two kinds with an error each. Resolves to their ids. */
async function failOrders(queue: string): Promise<string[]> {
  const messages = [1, 2, 3, 4].map((at) => ({
    body: JSON.stringify({ order: at, amount: 1999, currency: 'EUR' }),
    key: `ORD-2027-00010${at}`,
    tenant: `northwind-traders-eu-${at % 2}`,
    headers: { [KIND_HEADER]: at % 2 ? 'order.payment.capture' : 'order.payment.refund' },
  }));
  const ids = await fill(queue, messages, { groups: GROUPS });
  for (const group of GROUPS) {
    const received = await api('POST', `queues/${queue}/receive`, { group, max: 4, wait_ms: 20_000 });
    for (const { receipt, key, headers } of received.messages) {
      const cause = headers[KIND_HEADER].endsWith('refund') ? 'it was refunded before' : 'the card has expired';
      const reason = `PaymentError: the provider has declined the order ${key}, because ${cause}`;
      await api('POST', `queues/${queue}/nack`, { receipts: [receipt], dead: true, reason });
    }
  }
  return ids;
}

browserTest('at 1280 px, the lists show whole keys and errors, and their buttons', async (t) => {
  await failOrders('orders');
  const tab = await Tab.open(t, url(), 'queues/orders/messages?state=dead', { viewport: { width: 1280, height: 720 } });
  await tab.row('Messages', 'ORD-2027-000104').waitFor();
  t.deepEqual(await tab.page.evaluate(FIND_HIDDEN), []);
  await tab.visit('queues/orders/dead-letters');
  await assertEventually(t, () => tab.rows('Dead letters').count(), 8);
  await assertEventually(t, () => tab.rows('Errors').count(), 2);
  t.deepEqual(await tab.page.evaluate(FIND_HIDDEN), []);

  await tab.page.getByRole('link', { name: 'order.payment.refund' }).first().click();
  await assertEventually(t, () => tab.rows('Errors').count(), 1);
  await tab.row('Errors', /refunded before4Redrive 4/).waitFor();
  t.deepEqual([await tab.audit(), tab.problems], [[], []]);
});

browserTest('on a phone, every control is at least 44 px high', async (t) => {
  const [id] = await failOrders('tapped');
  await api('POST', `queues/tapped/groups/${GROUPS[0]}/pause`, {});
  const tab = await Tab.open(t, url(), '', PHONE);
  for (const [path, text] of [
    ['', 'a paused group'],
    ['cluster', 'Rounds of checks'],
    ['queues/tapped', 'Resume'],
    ['queues/tapped/messages?state=dead', 'ORD-2027-000104'],
    [`queues/tapped/messages/${id}`, 'Attempt 1 failed'],
    ['queues/tapped/settings', 'Delete'],
    ['queues/tapped/dead-letters', '8 of 8 dead letters'],
  ] as const) {
    await tab.visit(path);
    await tab.page.getByText(text).first().waitFor({ state: 'attached' });
    t.deepEqual([await tab.page.evaluate(FIND_SMALL), await tab.audit()], [[], []], path);
  }
  await tab.press('Drop all');
  await tab.sees('This will drop');
  t.deepEqual(await tab.page.evaluate(FIND_SMALL), []);
});
