/** The API of a real cluster while nodes fail. */

import test from 'ava';
import { ServeCluster } from '../../../../../harness/serve_cluster.js';
import { openQueue, pluck } from '../../../../gateway/api/requests.js';
import { HOUR_MS, startApi } from '../../../../gateway/fixture.js';
import { like } from '../../../../support/like.js';
import { until } from '../../../../support/waiting.js';

const PATH = '/v1/queues/orders';
const KEYS = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h'];

/** Makes one request without retries, and throws unless all of it succeeds. */
async function call(url: string, method: string, path: string, json?: unknown) {
  const response = await fetch(url + path, { method, body: json === undefined ? null : JSON.stringify(json) });
  const text = await response.text();
  if (!response.ok || text.includes('"error"')) throw new Error(`${method} ${path}: ${text}`);
  return JSON.parse(text);
}

test.serial('any node serves any request, and a killed master fails none and duplicates nothing', async (t) => {
  const cluster = await ServeCluster.start({ nodes: 3 });
  t.teardown(() => cluster.close());
  const [first = '', second = '', third = ''] = cluster.urls;
  // With a partition in every Paxos group, the killed node is the master of some.
  await call(first, 'PUT', PATH, { partitions: 16, lease_ms: HOUR_MS });
  await call(second, 'POST', `${PATH}/send`, 0);
  const [{ receipt }] = (await call(third, 'POST', `${PATH}/receive`)).messages;
  await call(first, 'POST', `${PATH}/ack`, { receipts: [receipt] });

  const { nodes } = await call(first, 'GET', '/v1/cluster');
  const [busiest] = nodes.sort((a: { leads: number }, b: { leads: number }) => b.leads - a.leads);
  const victim = cluster.nodes.find(({ address }) => address === busiest.address);
  const urls = cluster.nodes.filter((node) => node !== victim).map(({ url }) => url);
  const urlFor = (turn: number): string => urls[turn % urls.length] ?? '';
  const sent = new Map(KEYS.map((key): [string, string[]] => [key, []]));
  const received = new Map(KEYS.map((key): [string, string[]] => [key, []]));
  const total = (lists: Map<string, string[]>): number => [...lists.values()].flat().length;
  let last_turn = 10_000;
  let is_sending = true;

  const send = async ([key, ids]: [string, string[]]): Promise<void> => {
    for (let turn = 0; turn < last_turn; turn += 1) {
      ids.push((await call(urlFor(turn), 'POST', `${PATH}/send?key=${key}`, turn)).id);
    }
  };
  const work = async (): Promise<void> => {
    for (let turn = 0; turn < 10_000 && (is_sending || total(received) < total(sent)); turn += 1) {
      const { messages } = await call(urlFor(turn), 'POST', `${PATH}/receive`, { max: 50, per_key: 50, wait_ms: 100 });
      for (const { key, id, attempt } of messages) {
        received.get(key)?.push(id);
        t.is(attempt, 1);
      }
      await call(urlFor(turn + 1), 'POST', `${PATH}/ack`, { receipts: pluck(messages, 'receipt') });
    }
  };
  const kill = async (): Promise<void> => {
    await until('messages flow', () => total(received) >= 40);
    await victim?.kill();
    last_turn = Math.max(...[...sent.values()].map((ids) => ids.length)) + 10;
  };
  const sending = Promise.all([...sent].map(send)).finally(() => {
    is_sending = false;
  });
  await Promise.all([sending, work(), work(), kill()]);

  t.false(victim?.running);
  t.deepEqual(received, sent);
  const count = total(sent) + 1;
  // The group's `received` may be higher, because it includes late leases that a gateway has released.
  like(t, await call(urlFor(0), 'GET', PATH), { sent: count, groups: [{ acknowledged: count }] });
});

test.serial('a send to a stopped cluster ends with 503 and Retry-After', async (t) => {
  const api = await startApi(t);
  const queue = await openQueue(api);
  await api.cluster.haltAll();
  const { status, headers, body } = await queue.call('POST', '/send', 'm');
  t.deepEqual([status, headers.get('retry-after'), body.code, body.retryable], [503, '1', 'unavailable', true]);
  await api.gateway.close();
  for (const line of api.errors.splice(0)) t.regex(line, /^cannot refresh the API keys/);
});
