/** Writes the states that feature level 6 adds, and the details of a step's error, which came with the same release. */
import type * as Sdk from '../../../src/ts/client.js';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { create, moveToStore2, receiveOne, sendNamed } from './level_4_states.js';
import { untilStatus } from './level_5_states.js';
import { ADMIN_SECRET, type Api, type FixtureCluster, secretOf } from './released_cluster.js';
import { send, settle, YEAR_MS } from './write_states.js';

/** The ticket of each signal whose sender waits until it is read, by its queue and name. */
export const tickets: Record<string, string> = {};

/** A workflow that returns the fields of a caught failure. One of them names the `author` whose action has failed. */
export async function catching(sdk: typeof Sdk, step: Sdk.Step, author: 'release' | 'checkout'): Promise<unknown> {
  const decline = (): never => {
    throw Object.assign(new sdk.NonRetryableError('declined'), { author, response: { status: 402 } });
  };
  const fields = await step.run('charge', decline).catch((error) => [error.author, error.response?.status]);
  await step.waitFor('go');
  return fields;
}

async function writeCaught(api: Api, sdk: typeof Sdk, queue: Sdk.Queue<string>): Promise<void> {
  await create(api, queue.name, 1);
  await sendNamed(api, queue.name, 'caught');
  const worker = queue.work(({ step }) => catching(sdk, step, 'release'), { onError: () => undefined });
  await untilStatus(api, queue.name, 'caught', /"state":"delayed"/);
  await worker.close();
}

/** Writes two keys, each with a dead letter and a message that waits behind it. */
async function writeBlockedKeys(api: Api, queue: string): Promise<void> {
  for (const key of ['a', 'b']) {
    for (const number of [1, 2]) await sendNamed(api, queue, `${key}${number}`, { key });
    await settle(api, queue, 'nack', await receiveOne(api, queue), { dead: true, reason: 'bank offline' });
  }
}

/** Blocks keys by the setting of a queue, and by the override of a group in a partition that then moves. */
async function writeStrictOrder(api: Api, queue: string, moved: string): Promise<void> {
  await create(api, queue, 1, { strict_order: true });
  await writeBlockedKeys(api, queue);
  await create(api, moved, 1);
  await api.call('PUT', `queues/${moved}/groups/default`, { strict_order: true });
  await writeBlockedKeys(api, moved);
  await moveToStore2(api, moved);
}

/** Writes a key with the right `control` and the name of its queue, and a message for it to cancel. */
async function writeControlKey(api: Api, queue: string): Promise<void> {
  await create(api, queue, 2);
  await sendNamed(api, queue, 'unwanted', { delay_ms: YEAR_MS });
  await api.call('POST', 'keys', {
    name: queue,
    secret: secretOf(queue),
    grants: [{ right: 'control', queues: queue }],
  });
}

/** Writes a dead workflow whose step `mail` began beside `charge`, and whose step `ship` began after both. */
async function writeStepStarts(api: Api, queue: string): Promise<void> {
  await create(api, queue, 2);
  await sendNamed(api, queue, 'concurrent');
  const message = await receiveOne(api, queue);
  for (const step of [{ name: 'charge' }, { name: 'mail', start_index: 0 }, { name: 'ship' }])
    await api.call('POST', `queues/${queue}/steps`, { receipt: message.receipt, value: '1', ...step });
  await settle(api, queue, 'nack', message, { dead: true });
}

/** Writes two signals whose senders wait. The workflow has read one of them. */
async function writeSignalReads(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1);
  const path = await sendNamed(api, queue, 'watched');
  for (const name of ['read', 'unread']) {
    const signal = { value: '1', id: 'ada', until_read: true, wait_ms: 0 };
    const { ticket } = await api.call<{ ticket: string }>('POST', `${path}/signals/${name}`, signal);
    tickets[`${queue} ${name}`] = ticket;
  }
  const message = await receiveOne(api, queue);
  await api.call('POST', `queues/${queue}/suspend`, { receipt: message.receipt, name: 'read', for: 'signal' });
  await settle(api, queue, 'release', message);
}

/** Writes two equal messages with the header of a row of the outbox, which no relay has sent. */
async function writeOutboxCopies(api: Api, queue: string): Promise<void> {
  await create(api, queue, 2);
  const copy = { body: 'copy', headers: { 'outbox-id': '6f1c2a9e-3b7d-4e58-9a10-c4d2e8f7b635' } };
  await send(api, queue, { messages: [copy, copy] });
}

/** Writes two suspects of a crash. The leases that made them so have `suspects_held`. */
async function writeSuspects(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1, { max_attempts: 9 });
  const names = ['first', 'second'];
  for (const name of names) await sendNamed(api, queue, name);
  for (let expiries = 0; expiries < 2; expiries += 1) {
    await receiveOne(api, queue, { max: 2, lease_ms: 1_000, wait_ms: 0, suspects_held: 1 });
    for (const name of names) await untilStatus(api, queue, name, /"state":"ready"/);
  }
}

/** Writes the states of level 6, in queues whose names begin with `place`. `sdk` is that of the release. */
export async function writeLevel6({ api, cluster }: FixtureCluster, sdk: typeof Sdk, place: string): Promise<void> {
  const options = { apiKey: ADMIN_SECRET, timeoutMs: TEST_TIMEOUT_MS, logger: SILENT_LOGGER };
  const client = await sdk.connect(cluster.urls, options);
  await writeCaught(api, sdk, client.queue<string>(`${place}-caught`)).finally(() => client.close({ timeoutMs: 1 }));
  await writeStrictOrder(api, `${place}-strict`, `${place}-strict-moved`);
  await writeControlKey(api, `${place}-controlled`);
  await writeStepStarts(api, `${place}-starts`);
  await writeSignalReads(api, `${place}-reads`);
  await writeOutboxCopies(api, `${place}-copies`);
  await writeSuspects(api, `${place}-suspects`);
}
