/** How the relay and the inbox treat odd replies and wrong calls. These tests need no database. */
import { EventEmitter } from 'node:events';
import { setImmediate as nextTurn } from 'node:timers/promises';
import test from 'ava';
import type { Pool, PoolClient } from 'pg';
import { SILENT_LOGGER } from '../../src/ts/common/diagnostics/logger.js';
import { isAboutRows, postBatch } from '../../src/ts/postgres/batch.js';
import type { Queryable } from '../../src/ts/postgres/database.js';
import { clusterNumber, clusterOfQueue } from '../../src/ts/postgres/follow_ups/clusters.js';
import { FollowUps } from '../../src/ts/postgres/follow_ups/follow_ups.js';
import { InboxConnection } from '../../src/ts/postgres/legacy/inbox_connection.js';
import { attach } from '../../src/ts/postgres/outbox/message_ids.js';
import { RelayConnection } from '../../src/ts/postgres/relay/relay_connection.js';
import { PhxQueueError } from '../../src/ts/sdk/base/errors.js';
import type { Session } from '../../src/ts/sdk/session/session.js';
import { like } from '../support/like.js';
import { countWarnings } from './fixture.js';

/** A session whose every request ends with `outcome`. */
function sessionWith(outcome: unknown): Session {
  const answer = () => (outcome instanceof Error ? Promise.reject(outcome) : Promise.resolve(outcome));
  return { call: answer, request: answer, logger: SILENT_LOGGER } as unknown as Session;
}

const refusal = (code: string, details: object) => new PhxQueueError(code, code, details);

test('a batch does not count as stored unless the reply has a result for each message', async (t) => {
  const batch = { id: 'source', previous: 0, first: 1, messages: [{}, {}] };
  for (const reply of [undefined, {}, { results: [{ id: 'a' }] }]) {
    like(t, await postBatch(sessionWith(reply), 'orders', batch), { error: { code: 'bad_reply' } });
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

/** A sender whose selects find these rows, one list for each. `reported` gets the errors that it only logs. */
function followUpsWith(outcome: unknown, ...found: object[][]) {
  const [statements, reported] = [[] as string[], [] as unknown[]];
  const query = async (text: string) => {
    statements.push(text);
    return { rows: [{ json: JSON.stringify(found.shift() ?? []) }] };
  };
  const report = (error: unknown): void => void reported.push(error);
  const sender = new FollowUps({ query } as unknown as Pool, sessionWith(outcome), undefined, report);
  return { sender, statements, reported };
}

test('a follow-up fails its handler if its queue refuses it, but not during an outage', async (t) => {
  const found = [{ batch: { id: 'source', previous: 0, first: 1, messages: [{}] } }];
  await t.throwsAsync(followUpsWith(refusal('forbidden', {}), found).sender.send(['next']), { code: 'forbidden' });
  const { sender, reported } = followUpsWith(refusal('unavailable', {}), found);
  await sender.send(['next']);
  like(t, reported, [{ code: 'unavailable' }]);
});

test('the first follow-ups are not sent through a client that reaches another cluster by then', async (t) => {
  const { sender, statements } = followUpsWith({}, [], [{ queue: 'next', from_queue: 'orders' }]);
  await sender.sweep(['orders'], async () => false);
  t.is(statements.length, 2, 'only the searches for sent and unsent rows have run');
});

/** Resolves to a connection whose handler has returned, and to the `tx` that it had. */
async function afterHandler() {
  const client = { on: () => client, query: async () => ({ command: 'COMMIT', rows: [] }) };
  const connection = new InboxConnection({ options: {} } as Pool, client as unknown as PoolClient);
  const { tx } = await connection.lend(
    (tx) => ({ tx }),
    () => undefined,
  );
  return { connection, tx };
}

test('a query between the last check of a handler and the commit prevents the commit', async (t) => {
  const { connection, tx } = await afterHandler();
  await connection.checkHandler();
  await t.throwsAsync(tx.query('select'), { message: /after its end/ });
  await t.throwsAsync(connection.commit(), { message: /after its end/ });
});

// The warning comes once per process, so no other test of this file may cause it.
test('transactions that overlap on tx cause a warning, unlike nested or consecutive ones', async (t) => {
  const warnings = countWarnings(t, 'await each transaction');
  const client = { on: () => client, query: async () => ({ rows: [] }) };
  const connection = new InboxConnection({ options: {} } as Pool, client as unknown as PoolClient);
  const warningsAfter = async (handler: (tx: PoolClient) => Promise<unknown>): Promise<number> => {
    await connection.lend(handler, () => undefined);
    await nextTurn();
    return warnings();
  };
  const inTransaction = async (tx: PoolClient, work: () => Promise<unknown> = () => tx.query('select')) => {
    await tx.query('begin');
    await work();
    await tx.query('commit');
  };
  t.is(await warningsAfter((tx) => inTransaction(tx, () => inTransaction(tx))), 0, 'nested');
  const texts = ['begin', 'commit', 'begin', 'commit'];
  t.is(await warningsAfter((tx) => Promise.all(texts.map((text) => tx.query(text)))), 0, 'consecutive');
  t.is(await warningsAfter((tx) => Promise.all([inTransaction(tx), inTransaction(tx)])), 1);
});

test('tx refuses wrong arguments as pg does', async (t) => {
  const { tx } = await afterHandler();
  t.throws(() => tx.query(null as never), { message: 'Client was passed a null or undefined query' });
  t.throws(() => tx.query('select', [], 'done' as never), { message: 'callback is not a function' });
});

test('outbox.attach refuses a client that was not awaited', (t) => {
  const database = { query: async () => ({ rows: [] }) };
  t.throws(() => attach(database, Promise.resolve() as never), { message: /awaited connect/ });
});

/** A pool with one connection, which it hands out when the test calls `open`. */
function slowPool() {
  const calls: string[] = [];
  const client = Object.assign(new EventEmitter(), {
    readyForQuery: true,
    getTransactionStatus: () => 'I',
    release: () => calls.push('release'),
    async query({ text }: { text: string }) {
      calls.push(text.replace(/.*; /, ''));
      return [{ rows: [] }];
    },
  });
  const events = new EventEmitter();
  const connect = () => new Promise((resolve) => events.once('open', () => resolve(client)));
  const pool = Object.assign(new EventEmitter(), { options: {}, connect }) as unknown as Pool;
  return { pool, calls, open: () => events.emit('open') };
}

test('a relay that closes while it waits for a connection gives that connection back unused', async (t) => {
  const { pool, calls, open } = slowPool();
  const connection = new RelayConnection(pool, undefined);
  const querying = connection.query('select 1');
  await nextTurn();
  await connection.close();
  open();
  await t.throwsAsync(querying, { code: 'closed' });
  t.deepEqual(calls, ['release']);
});

test('a relay with listen: false sends no LISTEN', async (t) => {
  const { pool, calls, open } = slowPool();
  const querying = new RelayConnection(pool, undefined).query('select 1');
  await nextTurn();
  open();
  await querying;
  t.deepEqual(calls, ['select 1']);
});
