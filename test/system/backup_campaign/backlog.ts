/** Large messages that wait in a queue throughout a campaign, so that each base is large. */
import { randomBytes } from 'node:crypto';
import { crc32 } from 'node:zlib';
import { bytesCodec } from '../../../src/ts/client.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { clientOf } from './load.js';

const QUEUE = 'backlog';
const MESSAGES_PER_MIB = 2;
const BATCH = 16;

/** Sends random messages, which do not compress. Resolves to the checksum of each, by its id. */
export async function sendBacklog(urls: readonly string[], mib: number): Promise<Map<string, number>> {
  const client = clientOf(urls);
  const sent = new Map<string, number>();
  const send = async (): Promise<void> => {
    const body = randomBytes(2 ** 20 / MESSAGES_PER_MIB);
    sent.set((await client.queue(QUEUE, { codec: bytesCodec }).send(body)).id, crc32(body));
  };
  try {
    await client.createQueue(QUEUE);
    for (let left = mib * MESSAGES_PER_MIB; left > 0; left -= BATCH)
      await Promise.all(Array.from({ length: Math.min(left, BATCH) }, send));
    return sent;
  } finally {
    await client.close({ timeoutMs: 0 });
  }
}

/** Receives the backlog of a restored cluster, and resolves to the ways in which it differs from what was sent. */
export async function checkBacklog(urls: readonly string[], sent: ReadonlyMap<string, number>): Promise<string[]> {
  const client = clientOf(urls);
  const queue = client.queue(QUEUE, { codec: bytesCodec });
  const missing = new Map(sent);
  try {
    while (missing.size > 0) {
      const messages = await queue.receive({ max: BATCH, waitMs: 20_000, leaseMs: TEST_TIMEOUT_MS });
      if (messages.length === 0) return [`${missing.size} messages of the backlog are lost`];
      for (const { id, body } of messages) {
        if (missing.get(id) !== crc32(body)) return [`the message ${id} of the backlog is altered, or there twice`];
        missing.delete(id);
      }
      await Promise.all(messages.map((message) => message.ack()));
    }
    return [];
  } finally {
    await client.close({ timeoutMs: 0 });
  }
}
