/**
 * Lets an operator who can write to a replica's data folder create an admin key. The operator's tool leaves the digest
 * of a new secret in a request file, and the running replica creates the key and writes an answer file. Unlike a Unix
 * socket, files have no limit on the length of their path.
 */
import { existsSync } from 'node:fs';
import { readFile, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { Logger } from '../../common/logger.js';
import { every } from '../../common/periodic.js';
import { readPrivateFile, writePrivateFile } from '../../common/private_file.js';
import { errorMessage, PhxError } from '../../errors.js';
import { ADMIN_GRANTS, digestOf, keyIdOf, newSecret } from '../../protocol/queues/keys.js';
import type { QueueConnection } from '../../store_client/queues/connection.js';

/** Holds "phxqueue key request 1", a space, and the digest in hexadecimal. */
export const REQUEST_FILE = 'key-request';
/** Holds the key's id, a space, and "ok" or the reason for the refusal. */
const ANSWER_FILE = 'key-answer';
const REQUEST_PREFIX = 'phxqueue key request 1 ';
const REQUEST = new RegExp(`^${REQUEST_PREFIX}([0-9a-f]{64})$`);
const REQUEST_POLL_MS = 1_000;
const ANSWER_POLL_MS = 100;
const CALL_OPTIONS = { timeout_ms: 10_000 };

/** Answers the key requests in a data folder until it is stopped. */
export function serveKeyRequests(data_dir: string, connection: QueueConnection, logger: Logger): { stop(): void } {
  let is_busy = false;
  const request = join(data_dir, REQUEST_FILE);
  return every(REQUEST_POLL_MS, () => {
    // A failed read would wake another thread and create an error.
    if (is_busy || !existsSync(request)) return;
    is_busy = true;
    answerRequest(data_dir, connection, logger)
      .catch((error: unknown) => logger.warn({ error: errorMessage(error) }, 'cannot answer a key request'))
      .finally(() => {
        is_busy = false;
      });
  });
}

/** Asks the replica that runs on a data folder for a new admin key. Rejects with PhxError CONFIG. */
export async function requestAdminKey(
  data_dir: string,
  timeout_ms: number,
): Promise<{ id: string; name: string; secret: string }> {
  const secret = newSecret();
  const digest = digestOf(secret);
  const id = keyIdOf(digest);
  const request = join(data_dir, REQUEST_FILE);
  try {
    const owner = await stat(join(data_dir, 'identity.json'));
    const text = REQUEST_PREFIX + digest.toString('hex');
    // The replica accepts only a file of its own user.
    await writePrivateFile(request, text, process.getuid?.() === 0 ? owner : undefined);
  } catch (error) {
    const remedy = "give a node's data folder, and run this as the node's user";
    throw new PhxError('CONFIG', `cannot write a key request to ${data_dir} (${errorMessage(error)}): ${remedy}`);
  }
  const answer = await awaitAnswer(join(data_dir, ANSWER_FILE), id, timeout_ms);
  if (answer === 'ok') return { id, name: nameOf(id), secret };
  if (answer !== null) throw new PhxError('CONFIG', `the node refused the request: ${answer}`);
  await rm(request, { force: true });
  throw new PhxError('CONFIG', `no node answered in ${data_dir}: check that it runs, and that this is its user`);
}

async function awaitAnswer(path: string, id: string, timeout_ms: number): Promise<string | null> {
  const until_ms = performance.now() + timeout_ms;
  while (performance.now() < until_ms) {
    await delay(ANSWER_POLL_MS);
    const text = await readFile(path, 'utf8').catch(() => '');
    if (!text.startsWith(`${id} `)) continue;
    await rm(path, { force: true });
    return text.slice(id.length + 1);
  }
  return null;
}

async function answerRequest(data_dir: string, connection: QueueConnection, logger: Logger): Promise<void> {
  const [request, answer] = [join(data_dir, REQUEST_FILE), join(data_dir, ANSWER_FILE)];
  const text = await readPrivateFile(request).catch(() => '');
  if (text === null) return;
  await rm(request, { force: true });
  const [, hex] = REQUEST.exec(text) ?? [];
  if (hex === undefined) throw new PhxError('CONFIG', `${request} is malformed, or is not private to this user`);
  const digest = Buffer.from(hex, 'hex');
  const id = keyIdOf(digest);
  const key = { name: nameOf(id), digest, grants: ADMIN_GRANTS };
  const outcome = await connection.callCatalog('CreateKey', { key }, CALL_OPTIONS).then(() => 'ok', errorMessage);
  logger.warn({ action: 'recoverKey', subject: id, address: data_dir, outcome }, 'audit');
  await writePrivateFile(answer, `${id} ${outcome}`);
}

function nameOf(id: string): string {
  return `recovered-${id}`;
}
