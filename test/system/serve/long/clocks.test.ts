/** Real nodes whose wall clocks are wrong. */

import test from 'ava';
import { like } from '../../../support/like.js';
import { TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';
import { DAY_MS, errorOfGateway, setClock, start } from '../clocks_setup.js';

test.serial('a node that restarts with a wrong clock is named, and changes nothing as a master', async (t) => {
  const { cluster, client, untilStatus } = await start(t, 3);
  const [wrong, other] = [cluster.node(0), cluster.node(1)];
  const queue = await client.createQueue('jobs', { partitions: 8, retentionMs: 4 * DAY_MS });
  const keys = Array.from({ length: 32 }, (_, index) => `k${index}`);
  const sendKept = () => Promise.all(keys.map(async (key) => (await queue.send('kept', { key, dedupId: key })).id));
  const ids = await sendKept();
  await Promise.all(keys.map((key) => queue.send('delayed', { key, delayMs: 3 * DAY_MS })));
  await wrong.stop();
  setClock(wrong, 7 * DAY_MS);
  await wrong.start().ready();
  const sentence = `The clock of node ${wrong.address} is 7d ahead, and is not used.`;
  await untilStatus('the status names the node', ({ health }) => health.reason.includes(sentence));
  t.regex(await (await fetch(`${wrong.url}/metrics`)).text(), /^phxqueue_clock_offset_seconds\S* 60\d{4}\b/m);
  t.true(Math.abs(await errorOfGateway(wrong)) < DAY_MS);

  await other.stop();
  await untilStatus('the node leads without an agreeing majority', ({ nodes, health }) => {
    const leads = nodes.some(({ address, leads }) => address === wrong.address && leads > 0);
    return leads && health.reason.includes('No majority of the clocks of store 1 agrees');
  });
  t.deepEqual(await sendKept(), ids);
  const bodies: unknown[] = [];
  await until('all messages are received', async () => {
    bodies.push(...(await queue.receive({ max: 100, leaseMs: TEST_TIMEOUT_MS })).map(({ body }) => body));
    return bodies.length >= keys.length;
  });
  t.deepEqual(new Set(bodies), new Set(['kept']));
  like(t, (await queue.info()).groups[0], { delayed: keys.length, expired: 0 });
});
