/**
 * Checks that calls and handlers leave only garbage that a minor GC frees. Assigning a function literal to a property
 * would break that (see CONTRIBUTING.md). These tests have their own file because they measure all buffers of the
 * process.
 */

import test from 'ava';
import { SILENT_LOGGER } from '../src/ts/common/diagnostics/logger.js';
import { consumedItem } from '../src/ts/consumer/dispatch/consumed_item.js';
import { SingleContext } from '../src/ts/consumer/dispatch/contexts.js';
import { HandlerDeadlines } from '../src/ts/consumer/dispatch/handler_deadlines.js';
import { HandlerRun } from '../src/ts/consumer/dispatch/handler_run.js';
import { RpcClient } from '../src/ts/rpc/client/client.js';
import { RpcServer } from '../src/ts/rpc/server/server.js';
import { buffersFallBelow, collect } from './support/collector.js';
import { queueItem } from './support/items.js';
import { TEST_TIMEOUT_MS } from './support/waiting.js';

const BUFFERS = 100;
const BUFFER_BYTES = 50_000;

/** Passes new buffers to `use` one at a time, and returns whether minor GCs free most of them. */
async function isFreedByMinorGc(use: (buffer: Buffer) => unknown): Promise<boolean> {
  await use(Buffer.alloc(BUFFER_BYTES));
  // The second collection waits until the buffers that the first one found have been freed.
  collect();
  collect();
  const before = process.memoryUsage().arrayBuffers;
  for (let used = 0; used < BUFFERS; used += 1) await use(Buffer.alloc(BUFFER_BYTES));
  return buffersFallBelow(before + (BUFFERS * BUFFER_BYTES) / 4);
}

test.serial('a minor GC frees the body of a completed call', async (t) => {
  const server = await RpcServer.listen({
    host: '127.0.0.1',
    port: 0,
    service: 'store',
    methods: { Add: async () => ({ result: 0, body: [] }) },
    logger: SILENT_LOGGER,
  });
  t.teardown(() => server.close(0));
  const client = new RpcClient({ connect_timeout_ms: TEST_TIMEOUT_MS, socket_timeout_ms: TEST_TIMEOUT_MS });
  t.teardown(() => client.close());
  t.true(await isFreedByMinorGc((body) => client.call({ ip: '127.0.0.1', port: server.port }, 'store', 'Add', body)));
});

test.serial('a minor GC frees the buffers that a handler context references', async (t) => {
  const queue = { consumer_group_id: 1, store_id: 1, queue_id: 0, fence_token: 0n };
  const { signal } = new AbortController();
  const handle = (buffer: Buffer): SingleContext => {
    const run = new HandlerRun({ deadline_ms: 0, grace_ms: 0 }, new HandlerDeadlines(0).next(), signal);
    const update = (_position: number, bytes: Uint8Array): void => buffer.set(bytes);
    return new SingleContext(consumedItem(queueItem('item')), 1, queue, run, () => undefined, update);
  };
  t.true(await isFreedByMinorGc(handle));
});
