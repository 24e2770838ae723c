/**
 * Lets an operator who can write to a replica's data folder create an admin key. The operator's tool leaves the digest
 * of a new secret in a request file, and the running replica creates the key and writes an answer file. Unlike a Unix
 * socket, files have no limit on the length of their path. On a full disk, each file is replaced by a symbolic link
 * whose target is the text, because a short link needs no data block.
 */
import { lstatSync } from 'node:fs';
import { lchown, lstat, readFile, readlink, rename, rm, stat, symlink } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { Logger } from '../../../common/diagnostics/logger.js';
import { isDiskFull } from '../../../common/files/disk.js';
import { readPrivateFile, writePrivateFile } from '../../../common/files/private_file.js';
import { every } from '../../../common/time/periodic.js';
import { errorMessage, PhxError } from '../../../errors.js';
import { ADMIN_GRANTS, digestOf, keyIdOf, newSecret } from '../../../protocol/queues/keys.js';
import type { QueueConnection } from '../../../store_client/queues/connection/connection.js';

/** Holds "phxqueue key request 1", a space, and the digest in hexadecimal. */
export const REQUEST_FILE = 'key-request';
/** Holds the key's id, a space, and "ok" or the reason for the refusal. */
const ANSWER_FILE = 'key-answer';
const REQUEST_PREFIX = 'phxqueue key request 1 ';
const REQUEST = new RegExp(`^${REQUEST_PREFIX}([0-9a-f]{64})$`);
/** The target of a request that is a link: the digest in base64url. */
const LINKED_REQUEST = /^[\w-]{43}$/;
/** The longest target that ext4 keeps in the link's inode. */
const LINK_LENGTH_MAX = 59;
const REQUEST_POLL_MS = 1_000;
const ANSWER_POLL_MS = 100;
const CALL_OPTIONS = { timeout_ms: 10_000 };

/** Answers the key requests in a data folder until it is stopped. */
export function serveKeyRequests(data_dir: string, connection: QueueConnection, logger: Logger): { stop(): void } {
  let is_busy = false;
  const request = join(data_dir, REQUEST_FILE);
  return every(REQUEST_POLL_MS, () => {
    if (is_busy || !exists(request)) return;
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
    await writeFileOrLink(request, text, digest.toString('base64url'), process.getuid?.() === 0 ? owner : undefined);
  } catch (error) {
    const remedy = isDiskFull(error)
      ? 'free a few kilobytes on that disk'
      : "give a node's data folder, and run this as the node's user";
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
    const text = await readlink(path)
      .catch(() => readFile(path, 'utf8'))
      .catch(() => '');
    if (!text.startsWith(`${id} `)) continue;
    await rm(path, { force: true });
    return text.slice(id.length + 1);
  }
  return null;
}

async function answerRequest(data_dir: string, connection: QueueConnection, logger: Logger): Promise<void> {
  const [request, answer] = [join(data_dir, REQUEST_FILE), join(data_dir, ANSWER_FILE)];
  const text = await readRequest(request).catch(() => '');
  if (text === null) return;
  await rm(request, { force: true });
  const [, hex] = REQUEST.exec(text) ?? [];
  if (hex === undefined) throw new PhxError('CONFIG', `${request} is malformed, or is not private to this user`);
  const digest = Buffer.from(hex, 'hex');
  const id = keyIdOf(digest);
  const key = { name: nameOf(id), digest, grants: ADMIN_GRANTS };
  const outcome = await connection.callCatalog('CreateKey', { key }, CALL_OPTIONS).then(() => 'ok', errorMessage);
  logger.warn({ action: 'recoverKey', subject: id, address: data_dir, outcome }, 'audit');
  const reply = `${id} ${outcome}`;
  await writeFileOrLink(answer, reply, reply.slice(0, LINK_LENGTH_MAX));
}

/** A failed asynchronous read would wake another thread and create an error. */
function exists(path: string): boolean {
  try {
    return lstatSync(path, { throwIfNoEntry: false }) !== undefined;
  } catch {
    return false;
  }
}

/** Returns the text of a request in either form, or null if there is none. Another user's link gives an empty text. */
async function readRequest(path: string): Promise<string | null> {
  const target = await readlink(path).catch(() => null);
  if (target === null) return readPrivateFile(path);
  const { uid, nlink } = await lstat(path);
  // The second read shows that the owner belongs to this target, and not to a link that has replaced it.
  const is_own = uid === process.getuid?.() && nlink === 1 && (await readlink(path)) === target;
  return is_own && LINKED_REQUEST.test(target) ? REQUEST_PREFIX + Buffer.from(target, 'base64url').toString('hex') : '';
}

async function writeFileOrLink(
  path: string,
  text: string,
  link_target: string,
  owner?: { readonly uid: number; readonly gid: number },
): Promise<void> {
  try {
    await writePrivateFile(path, text, owner);
  } catch (error) {
    if (!isDiskFull(error)) throw error;
    const draft = `${path}.new`;
    await rm(draft, { force: true });
    await symlink(link_target, draft);
    if (owner !== undefined) await lchown(draft, owner.uid, owner.gid);
    await rename(draft, path);
  }
}

function nameOf(id: string): string {
  return `recovered-${id}`;
}
