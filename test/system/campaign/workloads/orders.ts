/** Keys, tenants and priorities on several partitions, with several groups, retries, follow-ups and push. */

import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { HAS_PYTHON } from '../../../../harness/python.js';
import type { Queue } from '../../../../src/ts/client.js';
import type { Random } from '../../../support/random.js';
import { Ledger, type Send } from '../ledger.js';
import { CLIENTS } from '../machines/network.js';
import { outcomeOfFailure } from '../refusals.js';
import { stretched } from '../slowdown.js';
import { assertCounts, type Context, createQueue, type Workload } from '../workload.js';

const GROUPS = ['billing', 'audit', 'hooks', ...(HAS_PYTHON ? ['python'] : [])];
const BURSTS = 2;
const BURST_SENDS = 5;

/** Every group gets each stored order under one id and in the order of its key, and so does the follow-ups' queue. */
export async function orders(context: Context): Promise<Workload> {
  const open = await createQueue(context, 'orders', { partitions: 4, groups: GROUPS });
  const openReceipts = await createQueue(context, 'receipts', { partitions: 2 });
  const ledger = new Ledger(context.deliveries, [...GROUPS.map((group) => `orders/${group}`), 'receipts/default']);
  const hooks = open().group('hooks');
  await hooks.create({ backoffMinMs: 50, backoffMaxMs: 300 });
  await hooks.push({ url: await startReceiver(context), timeoutMs: stretched(2_000) });
  return {
    rest_ms: 1_000,
    async cycle(id) {
      const sends: Send[] = [];
      for (let burst = 0; burst < BURSTS; burst += 1) {
        // Concurrent sends keep their order only within one client.
        const queue = context.random.pick(context.clients).queue<string>('orders');
        const tokens = Array.from({ length: BURST_SENDS }, (_, at) => `${id}/${sends.length + at}`);
        sends.push(...(await Promise.all(tokens.map((token) => send(queue, token, context.random)))));
      }
      await ledger.expect(sends);
    },
    async check() {
      const { sent } = await open().info();
      ledger.check(sent);
      for (const queue of [open(), openReceipts()]) await assertCounts(queue, { sent });
    },
  };
}

async function send(queue: Queue<string>, token: string, random: Random): Promise<Send> {
  const key = random.pick(['a', 'b', 'c']);
  const tenant = random.pick(['acme', 'globex', '']) || undefined;
  const headers = { failures: random.chance(0.1) ? '1' : '0' };
  let outcome: Send['outcome'] = 'stored';
  try {
    await queue.send(token, { key, tenant, headers, priority: random.integer(0, 9) });
  } catch (error) {
    outcome = outcomeOfFailure(error);
  }
  return { token, key: `${tenant}/${key}`, outcome };
}

/** Starts a receiver that rejects some pushes, and resolves to its URL. */
async function startReceiver({ deliveries, random }: Context): Promise<string> {
  const server = createServer(async (request, reply) => {
    const body = await text(request).catch(() => undefined);
    const id = String(request.headers['phxqueue-message-id']);
    if (body === undefined || random.chance(0.05)) reply.statusCode = 409;
    else deliveries.record({ consumer: 'orders/hooks', token: JSON.parse(body), id });
    reply.end();
  });
  await once(server.listen(0, CLIENTS), 'listening');
  return `http://${CLIENTS}:${(server.address() as AddressInfo).port}`;
}
