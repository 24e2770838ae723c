/** One real server for each test file, and a client and a queue for each test. */
import type { ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { type Client, type ConnectOptions, connect, type Queue } from '../../../src/ts/index.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';

/** Settings with which only a test makes a lease expire, and retries do not wait. */
export const SETTINGS = { leaseMs: 10 * TEST_TIMEOUT_MS, backoffMinMs: 0, backoffMaxMs: 0 };

/** Clients use the stream unless `PHXQUEUE_TEST_TRANSPORT` is `http`. */
const transport = process.env['PHXQUEUE_TEST_TRANSPORT'] === 'http' ? 'http' : 'auto';

let names = 0;

/** Connects a client that the test closes when it ends. */
export async function open(t: ExecutionContext, urls: string | string[], options?: ConnectOptions): Promise<Client> {
  const patient = { timeoutMs: TEST_TIMEOUT_MS, failoverMs: TEST_TIMEOUT_MS, logger: SILENT_LOGGER };
  const client = await connect(urls, { transport, ...patient, ...options });
  t.teardown(() => client.close({ timeoutMs: 0 }));
  return client;
}

/** A queue name that no other test uses. */
export function newName(): string {
  names += 1;
  return `queue-${names}`;
}

/** A promise, and the function that resolves it. */
export function gate<Value = void>(): { opened: Promise<Value>; open: (value: Value) => void } {
  let open = (_: Value): void => undefined;
  const opened = new Promise<Value>((resolve) => {
    open = resolve;
  });
  return { opened, open };
}

/** The numbers from 0 to `count` - 1. */
export function range(count: number): number[] {
  return Array.from({ length: count }, (_, at) => at);
}

/** Collects a listing. */
export async function all<Item>(items: AsyncIterable<Item>): Promise<Item[]> {
  const list: Item[] = [];
  for await (const item of items) list.push(item);
  return list;
}

/** The bodies of the ready messages, in the order of each partition. */
export async function readyBodies<Body>(queue: Queue<Body>): Promise<Body[]> {
  return (await all(queue.peek())).map(({ body }) => body);
}
