/** The SDK's choice among the nodes of a real cluster. */
import test from 'ava';
import { ServeCluster } from '../../../harness/serve_cluster.js';
import { openStream } from '../../gateway/stream/fixture.js';
import { refusingUrl } from '../client/fake_server.js';
import { open, range, readyBodies } from '../client/fixture.js';

const SENDS = /^phxqueue_api_requests_total\{route="sendMessages",status="200"\} (\d+)$/m;

test('a busy queue moves to the node that leads it, passes a dead server, and leaves a frozen leader', async (t) => {
  const cluster = await ServeCluster.start({ nodes: 3 });
  t.teardown(() => cluster.close());
  await (await open(t, cluster.urls)).createQueue('jobs');
  const relays = async ({ url }: { url: string }) => (await (await openStream(t, url)).call('RECEIVE', 'jobs')).relayed;
  const relayed = await Promise.all(cluster.nodes.map(relays));
  t.deepEqual(relayed.toSorted(), [false, true, true]);
  const leader = cluster.node(relayed.indexOf(false));
  const [first, second] = cluster.urls.filter((url) => url !== leader.url);
  const queue = (await open(t, [first ?? '', await refusingUrl(t), leader.url, second ?? ''])).queue<number>('jobs');
  const sendsAtLeader = async () => Number(SENDS.exec(await (await fetch(`${leader.url}/metrics`)).text())?.[1] ?? 0);
  let sent = 0;
  const sendSome = async () => {
    for (const _ of range(50)) await queue.send(sent++, { key: 'one' });
  };

  await sendSome();
  t.is(await sendsAtLeader(), 0);
  while (sent < 5_000 && (await sendsAtLeader()) === 0) await sendSome();
  const before = await sendsAtLeader();
  await sendSome();
  t.is(await sendsAtLeader(), before + 50);

  leader.signal('SIGSTOP');
  await sendSome();
  t.deepEqual(await readyBodies(queue), range(sent));
});
