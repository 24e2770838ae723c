// Makes MONITOR_KEY a key of the cluster that can only monitor. It waits for the cluster until the Job's deadline.
import { createHash } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';

const PAUSE_MS = 2_000;
const REQUEST_MS_MAX = 30_000;

/** Repeats a request until the cluster has accepted or refused it. */
async function call(path, key, body) {
  for (;;) {
    try {
      const reply = await fetch(process.env.PHXQUEUE_URL + path, {
        method: body === undefined ? 'GET' : 'POST',
        headers: { authorization: `Bearer ${key}`, 'content-type': 'application/json' },
        body: JSON.stringify(body),
        signal: AbortSignal.timeout(REQUEST_MS_MAX),
      });
      const text = await reply.text();
      if (reply.status < 500 && reply.status !== 429) return { ok: reply.ok, text };
      console.log(`Waiting for the cluster: ${text}`);
    } catch (error) {
      // The message of an invalid header would quote the key.
      console.log(`Waiting for the cluster: ${error.cause?.message ?? error.name}`);
    }
    await delay(PAUSE_MS);
  }
}

const secret = process.env.MONITOR_KEY.trim();
// Asking first lets an upgrade succeed after the first admin key has been revoked.
if (!(await call('/v1/whoami', secret)).ok) {
  // Names are unique, and the key of an earlier secret may still exist.
  const name = `prometheus-${createHash('sha256').update(`name:${secret}`).digest('hex').slice(0, 8)}`;
  const grants = [{ right: 'monitor', queues: '*' }];
  const { ok, text } = await call('/v1/keys', process.env.PHXQUEUE_API_KEY.trim(), { name, grants, secret });
  if (!ok) {
    console.error(`Cannot create the key for monitoring: ${text}`);
    console.error('If that key was revoked, delete its Secret and upgrade again.');
    process.exit(1);
  }
}
console.log('The key for monitoring is valid.');
