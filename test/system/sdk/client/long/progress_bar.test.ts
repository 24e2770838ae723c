/** A page that follows a job through the events of an application's route. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { launchBrowser } from '../../../../../harness/browser.js';
import { type Message, toEventStream } from '../../../../../src/ts/index.js';
import { open, SETTINGS } from '../../../../sdk/client/fixture.js';
import { assertEventually } from '../../../../support/waiting.js';
import { browserTest, serve } from '../../../console/fixture.js';

const PAGE = `<p></p><script>
  const events = new EventSource('/events');
  events.onmessage = ({ data }) => {
    const { progress, outcome, result } = JSON.parse(data);
    if (result ?? progress) document.querySelector('p').textContent = result ?? progress;
    if (outcome) events.close();
  };
</script>`;

browserTest('a page follows a job through the loss of each node, and a closed page ends its wait', async (t) => {
  const cluster = await serve(t, { nodes: 3 });
  const client = await open(t, cluster.urls, { failoverMs: 3_000 });
  const jobs = await client.createQueue('jobs', { keepResults: true, ...SETTINGS });
  const { id } = await jobs.send(null);
  let streams = 0;
  const server = createServer(({ url }, response) => {
    if (url !== '/events') return void response.setHeader('content-type', 'text/html').end(PAGE);
    const { headers, body } = toEventStream(jobs.follow(id));
    streams += 1;
    const served = pipeline(Readable.fromWeb(body as never), response.setHeaders(headers));
    void served.catch(() => undefined).then(() => (streams -= 1));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close().closeAllConnections());
  const browser = await launchBrowser();
  t.teardown(() => browser.close());
  const [page, other] = [await browser.newPage(), await browser.newPage()];
  for (const each of [page, other]) await each.goto(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  const shows = (text: string) => assertEventually(t, () => page.locator('p').textContent(), text);

  const [message] = (await jobs.receive()) as [Message];
  await message.progress('<b>one</b>\n\ndata: 1');
  await shows('<b>one</b>\n\ndata: 1');
  await assertEventually(t, () => streams, 2);
  await other.close();
  await assertEventually(t, () => streams, 1);
  // One of them is the master of the queue, and one is the client's gateway.
  for (const node of cluster.nodes) {
    await node.kill();
    await message.progress(`without ${node.address}`);
    await shows(`without ${node.address}`);
    await node.start().ready();
  }
  await message.ack({ result: 'done' });
  await shows('done');
});
