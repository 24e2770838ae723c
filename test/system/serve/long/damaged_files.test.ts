/** Damages the small files beside a node's log, and restarts nodes without a majority. */
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import type { ServeProcess } from '../../../../harness/serve_cluster.js';
import { newSecret } from '../../../../src/ts/protocol/queues/keys.js';
import { Orders } from '../../../serve/fixture.js';
import { PHXQUEUE, Run, startCluster } from '../../../support/processes.js';
import { until } from '../../../support/waiting.js';

const read = ({ data }: Pick<ServeProcess, 'data'>, name: string): string => readFileSync(join(data, name), 'utf8');

function edit(node: Pick<ServeProcess, 'data'>, name: string, change: (text: string) => string): void {
  writeFileSync(join(node.data, name), change(read(node, name)));
}

/** Leaves the record as release 0.2.0 writes it: without a checksum and without a copy. */
function removeChecksum(node: ServeProcess): void {
  edit(node, 'cluster.json', (text) => JSON.stringify({ ...JSON.parse(text), checksum: undefined }, null, 2));
  rmSync(join(node.data, 'cluster.json.copy'));
}

test.serial('a node without a sound record gets it from its peers, and keeps the cluster available', async (t) => {
  const cluster = await startCluster(t, { nodes: 3 });
  const orders = await Orders.create(cluster);
  const [first, second, node] = [cluster.node(0), cluster.node(1), cluster.node(2)];
  const sound = read(node, 'cluster.json');
  const damages = [
    () => edit(node, 'cluster.json', (text) => text.replace(/("cluster": ")./, '$1x')),
    () => rmSync(join(node.data, 'cluster.json')),
    () => edit(node, 'cluster.json', (text) => text.replace(first.address, first.listen)),
  ];
  for (const [index, damage] of damages.entries()) {
    await node.kill();
    removeChecksum(node);
    damage();
    // Without flags, the last start knows the first node's address only from the second node.
    await node.start(index === 2 ? [] : undefined).ready();
    await until('the record is repaired', () => read(node, 'cluster.json') === sound);
  }
  await second.kill();
  t.deepEqual(await orders.send().then(() => orders.drain()), orders.sent);
});

for (const key of [undefined, newSecret()]) {
  test.serial(`a node that restarts alone reports the status ${key ? 'to an API key' : 'without keys'}`, async (t) => {
    const cluster = await startCluster(t, {
      nodes: 3,
      args: ['--insecure'],
      env: key ? { PHXQUEUE_ADMIN_KEY: key } : {},
    });
    const node = cluster.node(0);
    await until('the API is ready', async () => (await fetch(`${node.url}/readyz`)).ok);
    await Promise.all(cluster.nodes.map((each) => each.kill()));
    await node.start().logged(/no master|does not vote|waiting/);
    const env = key ? { PHXQUEUE_API_KEY: key } : {};
    const { stdout } = await new Run(PHXQUEUE, ['cluster', 'status', '--url', node.url], { env }).ended();
    t.regex(stdout, /There is no majority: 2 of 3 nodes/);
  });
}
