/** Undos and versions on a real node. The cases are one file, so that they share that node. */
import { randomBytes } from 'node:crypto';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test from 'ava';
import { startNode } from '../../../../src/ts/serve/node.js';
import { nodeInProcess } from '../../../support/node.js';
import { open } from '../../client/fixture.js';
import { abortCases } from './abort_cases.js';
import { refusalCases } from './refusal_cases.js';
import { openShop, refuse } from './shop.js';
import { undoingCases } from './undoing_cases.js';
import { versionCases } from './version_cases.js';

const url = await nodeInProcess();
for (const declare of [abortCases, refusalCases, undoingCases, versionCases]) declare(url);

test('a worker needs just the right to receive for its undos', async (t) => {
  const data = await mkdtemp(join(tmpdir(), 'phxqueue-'));
  t.teardown(() => rm(data, { recursive: true }));
  const admin_key = randomBytes(32).toString('hex');
  const node = await startNode({ data, listen: '127.0.0.1:0', admin_key });
  t.teardown(() => node.close());
  await node.whenReady();
  const shop = await openShop(t, node.url, { apiKey: admin_key });
  const reply = await fetch(`${node.url}/v1/keys`, {
    method: 'POST',
    headers: { authorization: `Bearer ${admin_key}`, 'content-type': 'application/json' },
    body: JSON.stringify({ name: 'worker', grants: [{ right: 'receive', queues: shop.orders.name }] }),
  });
  const client = await open(t, node.url, { apiKey: Object(await reply.json()).secret });
  client.queue(shop.orders.name).work(({ step }) => shop.run(step, 'charge').then(refuse), { version: 1 });
  t.is(await shop.end(), 'dead_lettered: charge -charge');
});
