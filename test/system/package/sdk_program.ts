/**
 * Uses the parts of the SDK that depend on the runtime: sockets, TLS, timers, signals and asynchronous contexts. It runs
 * in a project that has phxqueue-client. Its one argument is `Settings` as JSON. It prints the URL of a node to kill,
 * waits for the end of its input, prints "done", and must then end without closing its clients.
 */
import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { Buffer } from 'node:buffer';
import { once } from 'node:events';
import process from 'node:process';
import type * as Sdk from '../../../src/ts/client.js';

/** The argument of the program. */
export interface Settings {
  /** The nodes of a cluster. */
  readonly urls: string[];
  /** A TLS proxy of one node, and the certificate of its authority. */
  readonly tls_url: string;
  readonly ca: string;
  /** A URL where nothing listens. */
  readonly dead_url: string;
  readonly transport: 'stream' | 'http';
}

const PACKAGE: string = 'phxqueue-client';
const PATIENCE_MS = 120_000;
const KEYS = 10;
const { connect, bytesCodec, NonRetryableError, queue_events }: typeof Sdk = await import(PACKAGE);
const { urls, tls_url, ca, dead_url, transport }: Settings = JSON.parse(process.argv[2] ?? '');
const ignore = (): void => undefined;
const logger = { debug: ignore, info: ignore, warn: ignore, error: ignore };
const options = { transport, logger, timeoutMs: PATIENCE_MS };
const settings = { leaseMs: PATIENCE_MS, backoffMinMs: 0, backoffMaxMs: 0, maxAttempts: 100, keepResults: true };

/** Sends numbers with keys, of which some fail once, and checks that each key's numbers are handled in order. */
async function sendAndWork(client: Sdk.Client, name: string, midway: () => Promise<void>): Promise<void> {
  const queue = await client.createQueue<number, number, number>(`${name}-${transport}`, settings);
  const numbers = Array.from({ length: 80 }, (_, at) => at);
  const context = new AsyncLocalStorage<number>();
  const handled = new Set<number>();
  const problems: string[] = [];
  const handler: Sdk.MessageHandler<number, number> = async (message) => {
    const { body, attempt } = message;
    if (body % 7 === 0 && attempt === 1) throw new Error('first attempt');
    await context.run(body, async () => {
      await message.extend();
      if (context.getStore() !== body) problems.push(`${body} lost its context`);
    });
    if (body >= KEYS && !handled.has(body - KEYS)) problems.push(`${body} is out of order`);
    handled.add(body);
    return 2 * body;
  };
  const worker = queue.work(handler, { concurrency: KEYS });
  for (const half of [numbers.slice(0, 40), numbers.slice(40)]) {
    const sent = await Promise.all(half.map((number) => queue.send(number, { key: `key-${number % KEYS}` })));
    const results = await Promise.all(sent.slice(-KEYS).map(({ id }) => queue.result(id, { timeoutMs: PATIENCE_MS })));
    assert.deepEqual(
      results,
      half.slice(-KEYS).map((number) => 2 * number),
    );
    if (half[0] === 0) await midway();
  }
  await worker.close();
  assert.deepEqual({ problems, handled: handled.size }, { problems: [], handled: numbers.length });
}

async function passLargeBody(client: Sdk.Client): Promise<void> {
  const queue = await client.createQueue(`large-${transport}`, { codec: bytesCodec, ...settings });
  const body = Buffer.alloc(1024 * 1024, Buffer.from([0, 255, 128, 7, 200]));
  const { id } = await queue.send(body);
  let is_equal = false;
  const worker = queue.work((message) => {
    is_equal = body.equals(message.body);
    throw new NonRetryableError('refused');
  });
  await assert.rejects(queue.result(id, { timeoutMs: PATIENCE_MS }), /refused/);
  await worker.close();
  assert.ok(is_equal);

  const abort = new AbortController();
  const waiting = queue.receive({ waitMs: 20_000, signal: abort.signal });
  await queue.info();
  abort.abort();
  await assert.rejects(waiting, { code: 'aborted' });
}

async function closeInHandler(client: Sdk.Client): Promise<void> {
  const queue = await client.createQueue(`closing-${transport}`, settings);
  const { id } = await queue.send(1);
  const worker: Sdk.Worker = queue.work(async () => {
    // Bun has no async stack traces, so this resolves there just before its time limit.
    await worker.close('Bun' in globalThis ? { timeoutMs: 10_000 } : {});
    return 'closed';
  });
  assert.equal(await queue.result(id, { timeoutMs: PATIENCE_MS }), 'closed');
}

await assert.rejects(connect(dead_url, options), { code: 'unreachable', message: /connection refused/ });
await assert.rejects(connect(tls_url, options), { code: 'unreachable', message: /tls\.ca/ });
const secure = await connect(tls_url, { tls: { ca }, ...options });
await assert.rejects(secure.queue('missing').send(1), { code: 'queue_not_found' });
await sendAndWork(secure, 'secure', async () => undefined);
await passLargeBody(secure);
await closeInHandler(secure);

let url_in_use: string | undefined;
queue_events.send.subscribe(({ url }) => {
  url_in_use = url;
});
await sendAndWork(await connect(urls, options), 'failover', async () => {
  console.log(url_in_use);
  await once(process.stdin.resume(), 'end');
});
console.log('done');
