/** Workflows that have begun must be able to finish when a queue, the memory or the disk is full. */

import test from 'ava';
import { hasReason } from '../../../../../src/ts/protocol/queues/errors.js';
import { MIB } from '../../../../support/virtual_store.js';
import { message, receiptsOf, sendAll } from '../../fixture.js';
import { assertRefused } from '../../shared_store.js';
import { startWorkflows } from '../fixture.js';

for (const queue of ['orders', 'parts']) {
  test.serial(`a queue that is full of parents drains, with their children in "${queue}"`, async (t) => {
    t.timeout(600_000);
    const { poll, client, run, store } = await startWorkflows(t, { history_ms: 0 }, { history_ms: 0 });
    const { workflows, leases } = client;
    store.memory_limits.state_bytes_max = 4 * MIB;
    let unfinished = 0;
    const fill = async () => {
      for (; unfinished < 100_000; unfinished += 500)
        await run(sendAll(client, 'orders', ...Array(500).fill(message('a'))));
    };
    await assertRefused(t, fill(), 'queue_full');
    async function runParent(receipt: string) {
      try {
        const messages = [message('child')];
        await workflows.spawn('orders', { receipt, name: 'a', queue, messages, shares_details: false });
        if ((await workflows.suspend('orders', { receipt, name: 'all', for: 'children' })).suspended) return;
        await leases.ack('orders', [receipt]);
        unfinished -= 1;
      } catch (error) {
        if (!hasReason(error, 'queue_full')) throw error;
        await leases.release('orders', [receipt], { delay_ms: 1_000 });
      }
    }
    for (let left = unfinished / 50; left > 0 && unfinished > 0; left -= 1) {
      const leased = await poll('orders', { max: 500 });
      const children = queue === 'orders' ? leased.filter(({ parent }) => parent) : await poll(queue, { max: 100 });
      if (children.length > 0) await run(leases.ack(queue, receiptsOf(children)));
      await run(Promise.all(leased.flatMap(({ parent, receipt }) => (parent ? [] : runParent(receipt)))));
    }
    t.is(unfinished, 0);
  });
}
