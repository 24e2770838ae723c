/** What workflows.test.ts shares with its long cases. */
import type { ExecutionContext } from 'ava';
import { assert } from '../../../../src/ts/errors.js';
import type { Message, Queue } from '../../../../src/ts/index.js';
import { newName, open, SETTINGS } from '../../../sdk/client/fixture.js';
import { sharedServer } from '../../../support/node.js';
import { TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';

/** Lets a call take as long as the test. */
export const PATIENT = { timeoutMs: TEST_TIMEOUT_MS };
/** The node that the tests of a file share. */
export const url = await sharedServer();

/** Creates a queue for workflows and one for their children. */
export async function setUp(t: ExecutionContext, settings: object = {}, through = url) {
  const client = await open(t, through);
  const queue = await client.createQueue<number>(newName(), { keepResults: true, ...SETTINGS, ...settings });
  const children = await client.createQueue<number>(newName(), SETTINGS);
  const { id } = await queue.send(0, { key: 'k', dedupId: 'first', dedupMode: 'pending' });
  const status = async () => (await queue.get(id)).groups[0];
  const waitsAt = (name: string) => until(`it waits at ${name}`, async () => (await status())?.waitingStep === name);
  const wake = (name: string) => waitsAt(name).then(() => queue.reschedule(id, { delayMs: 0 }));
  return { client, queue, children, id, status, waitsAt, wake, result: () => queue.result(id, PATIENT) };
}

/** Waits for a message, and fails if none arrives. */
export async function receiveOne(queue: Queue<number>, leaseMs?: number): Promise<Message<number>> {
  const [message] = await queue.receive({ leaseMs, waitMs: TEST_TIMEOUT_MS / 2 });
  assert(message !== undefined, 'a message is ready');
  return message;
}
