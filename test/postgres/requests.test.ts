/** How the relay and the inbox read the cluster's replies. These tests need no database. */
import test from 'ava';
import { SILENT_LOGGER } from '../../src/ts/common/logger.js';
import { isAboutRows, postBatch } from '../../src/ts/postgres/batch.js';
import { clusterNumber, clusterOfQueue } from '../../src/ts/postgres/clusters.js';
import type { Queryable } from '../../src/ts/postgres/database.js';
import { PhxQueueError } from '../../src/ts/sdk/errors.js';
import type { Session } from '../../src/ts/sdk/session.js';

/** A session whose every request ends with `outcome`. */
function sessionWith(outcome: unknown): Session {
  const answer = () => (outcome instanceof Error ? Promise.reject(outcome) : Promise.resolve(outcome));
  return { call: answer, request: answer, logger: SILENT_LOGGER } as unknown as Session;
}

const refusal = (code: string, details: object) => new PhxQueueError(code, code, details);

test('a batch does not count as stored unless the reply has a result for each message', async (t) => {
  const batch = { id: 'source', previous: 0, first: 1, messages: [{}, {}] };
  for (const reply of [undefined, {}, { results: [{ id: 'a' }] }]) {
    t.like(await postBatch(sessionWith(reply), 'orders', batch), { code: 'bad_reply' });
  }
});

test('a row is set aside only for a refusal that concerns the messages', (t) => {
  const about_rows = [
    refusal('message_too_large', {}),
    refusal('invalid_json', { status: 400 }),
    refusal('bad_reply', { status: 413 }),
    refusal('invalid_argument', { status: 400, field: 'messages[0].key' }),
  ];
  const others = [refusal('invalid_argument', { status: 400, field: 'source' }), refusal('forbidden', { status: 403 })];
  t.deepEqual([...about_rows, ...others].filter(isAboutRows), about_rows);
});

test('the cluster of a queue is unknown after status 404, and any other failure is reported', async (t) => {
  t.is(await clusterOfQueue(sessionWith(refusal('route_not_found', { status: 404 })), 'orders'), undefined);
  await t.throwsAsync(clusterOfQueue(sessionWith(refusal('unavailable', { status: 503 })), 'orders'));
});

test('a cluster does not take over the follow-ups of release 0.4.0 while it cannot be asked about them', async (t) => {
  const statements: string[] = [];
  const query = async (text: string) => {
    statements.push(text);
    const found = text.includes('phxqueue.follow_ups') ? [{ queue: 'orders', source: 's' }] : [];
    return { rows: [{ json: JSON.stringify(found) }] };
  };
  const session = sessionWith(refusal('unavailable', { retryable: true }));
  await t.throwsAsync(clusterNumber({ query } as Queryable, session, 'cluster'), { code: 'unavailable' });
  t.notRegex(statements.join(), /insert/);
});
