/**
 * Acts in Chromium on many messages, while a cluster of three nodes loses the master of their partition. This file
 * needs an idle machine, because a stall can move the master to the node that serves the page.
 */
import { PART_HEADER } from '../../../../src/ts/common/queue_api/action_parts.js';
import { KIND_HEADER } from '../../../../src/ts/common/queue_api/message_fields.js';
import { masterOf } from '../../gateway/sqs/cluster.js';
import { apiAt, browserTest, HOUR_MS, serve, Tab } from '../fixture.js';

/** The number of messages that an action selects. Each needs several steps for so many. */
const MATCHES = 3_000;
const BATCH = 1_000;

/** The matches, with others that differ from them in one filter. */
const MESSAGES = Array.from({ length: MATCHES }, (_, at) => [
  { kind: 'export', tenant: 'acme' },
  at % 2 === 0 ? { kind: 'mail', tenant: 'acme' } : { kind: 'export', tenant: 'globex' },
])
  .flat()
  .map(({ kind, tenant }) => ({ body: '1', tenant, headers: { [KIND_HEADER]: kind } }));

for (const [verb, done, noun, before, after] of [
  ['Abort', 'Aborted', 'message', 'ready', 'settled'],
  ['Purge', 'Purged', 'message', 'ready', 'settled'],
  ['Redrive', 'Redrove', 'dead letter', 'dead', 'ready'],
  ['Drop', 'Dropped', 'dead letter', 'dead', 'settled'],
  ['Replay', 'Replayed', 'message', 'settled', 'ready'],
] as const) {
  for (const moment of ['after the count', 'during the action']) {
    browserTest(`${verb} changes what it has counted if the master dies ${moment}`, async (t) => {
      const cluster = await serve(t, { nodes: 3 });
      const master = await masterOf(cluster);
      const { url = '' } = cluster.nodes.find((node) => node !== master) ?? {};
      const api = apiAt(url);
      const selection = { kind: 'export', tenant: 'acme' };
      await api('PUT', 'queues/jobs', { lease_ms: HOUR_MS });
      for (let at = 0; at < MESSAGES.length; at += BATCH)
        await api('POST', 'queues/jobs/messages', { messages: MESSAGES.slice(at, at + BATCH) });
      for (let left = before === 'dead' ? MESSAGES.length : 0; left > 0; ) {
        const { messages } = await api('POST', 'queues/jobs/receive', { max: BATCH, wait_ms: 60_000 });
        const receipts = messages.map(({ receipt }: { receipt: string }) => receipt);
        await api('POST', 'queues/jobs/nack', { receipts, dead: true });
        left -= receipts.length;
      }
      if (verb === 'Replay') await api('POST', 'queues/jobs/groups/default/purge', selection);

      const tab = await Tab.open(
        t,
        url,
        `queues/jobs${{ ready: '/messages', dead: '/dead-letters', settled: '' }[before]}`,
      );
      const dialog = tab.page.getByRole('dialog');
      if (verb === 'Replay') {
        await tab.press('Replay');
        await dialog.locator('[name=scope]').selectOption('Those of the last purge');
      } else {
        await tab.page.getByLabel('Tenant', { exact: true }).fill('acme');
        await tab.page.getByRole('link', { name: 'export', exact: true }).first().click();
        await tab.press(`${verb} all matching`);
        t.deepEqual(await dialog.getByRole('listitem').allInnerTexts(), ['Kind: export', 'Tenant: acme']);
      }
      const counted = `${MATCHES.toLocaleString('en')} ${noun}s.`;
      await tab.sees(`This will ${verb.toLowerCase()} ${counted}`);
      for (const each of await dialog.getByLabel('to confirm').all()) await each.fill('jobs');

      t.is(await masterOf(cluster), master);
      if (moment === 'after the count') await master.kill();
      // The action takes many short requests, and the master dies during the second. A replay has only one.
      let requests_left = verb === 'Replay' ? 1 : 2;
      await tab.page.route(new RegExp(`/${verb.toLowerCase()}$`), async (route) => {
        await route.continue({ headers: { ...route.request().headers(), [PART_HEADER]: '1' } });
        if (--requests_left === 0) await master.kill();
      });
      await tab.submit(verb);
      const outcome = await tab.page.locator('.toast, dialog [role=alert]').first().textContent();
      t.is(outcome, `${done} ${counted}`);
      t.true(requests_left <= 0);

      const count = async (state: string, filter: object = {}): Promise<number> => {
        let total = 0;
        for (let next: string | null = ''; next !== null; ) {
          const query = new URLSearchParams({ state, limit: String(BATCH), ...filter, ...(next && { after: next }) });
          const page = await api('GET', `queues/jobs/messages?${query}`);
          total += page.messages.length;
          next = page.next;
        }
        return total;
      };
      for (const state of ['ready', 'dead']) {
        const matches = state === after ? MATCHES : 0;
        const others = state === (before === 'dead' ? 'dead' : 'ready') ? MATCHES : 0;
        t.deepEqual([await count(state, selection), await count(state)], [matches, matches + others], state);
      }
    });
  }
}
