/** What stored_rows.test.ts shares with its long cases. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { ExecutionContext } from 'ava';
import type * as sdk from '../../../src/ts/client.js';
import * as postgres from '../../../src/ts/postgres.js';
import { committed } from '../../postgres/committed.js';
import { assertNumbers, newDatabase, openPool, untilRelayed } from '../../postgres/fixture.js';
import { newName, readyBodies, SETTINGS } from '../../sdk/client/fixture.js';
import { like } from '../../support/like.js';
import { sharedServer } from '../../support/node.js';
import { assertEventually, TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { Api } from '../serve/released_cluster.js';
import { claimInEachWay } from './claims.js';
import { assertControls, createControlled } from './controls.js';
import { loadRows, PREFIX, postgresFiles, type RecordedRows } from './recorded_rows.js';
import { assertBlockedKey } from './version_6.js';

const url = await sharedServer();

/** The entry points of one release. */
export type Package = Pick<typeof sdk, 'connect'> & typeof postgres;

/** Loads the fixture into a new database, with new names for its queues, and migrates it. */
async function load(t: ExecutionContext, release: Package, version: string) {
  const [pool, prefix] = [openPool(t, await newDatabase()), newName()];
  const files = postgresFiles(version);
  const schema = readFileSync(files.schema, 'utf8');
  const recorded: RecordedRows = JSON.parse(readFileSync(files.rows, 'utf8').replaceAll(`"${PREFIX}-`, `"${prefix}-`));
  await pool.query(schema);
  await loadRows(pool, recorded);
  await postgres.outbox.install(pool);
  // A process of an older release may still start.
  await pool.query(schema);
  await release.outbox.install(pool);
  const hasQueue = (name: string) => recorded.tables['sent']?.some(({ queue }) => queue === `${prefix}-${name}`);
  return { pool, prefix, recorded, hasQueue };
}

async function open(t: ExecutionContext, { connect }: Package): Promise<sdk.Client> {
  const client = await connect(url, { timeoutMs: TEST_TIMEOUT_MS });
  t.teardown(() => client.close({ timeoutMs: 1 }));
  return client;
}

/** Checks that the relay of an older `release` sets a row with a conflict aside, and that its own rows keep the window. */
export async function assertConflicts(t: ExecutionContext, release: Package, version: string): Promise<void> {
  const [{ pool }, client] = [await load(t, release, version), await open(t, release)];
  await pool.query('truncate phxqueue.outbox, phxqueue.sent, phxqueue.failed, phxqueue.follow_ups');
  const queue = await client.createQueue<string>(newName(), SETTINGS);
  for (const body of ['old', 'old again']) await release.outbox.send(pool, queue.name, body, { dedupId: 'old' });
  for (const body of ['pay', 'pay', 'refund']) await committed.send(pool, queue.name, body, { dedupId: 'new' });
  await committed.send(pool, queue.name, 'mail');
  const relay = release.outbox.relay({ pool, client, onError: () => undefined });
  await untilRelayed(pool).finally(() => relay.close());
  t.deepEqual(await readyBodies(queue), ['old', 'pay', 'mail']);
  like(t, await postgres.outbox.failed(pool), [{ code: 'dedup_conflict', message: { body: '"refund"' } }]);
  like(t, await queue.send('any', { dedupId: 'new' }), { duplicate: true });
}

/** Checks that the relay of `release` sends the rows that `version` wrote. */
export async function assertOutbox(t: ExecutionContext, release: Package, version: string): Promise<void> {
  const { outbox } = release;
  const [{ pool, prefix, recorded, hasQueue }, client] = [await load(t, release, version), await open(t, release)];
  const orders = await client.createQueue<number>(`${prefix}-orders`, SETTINGS);
  const controlled = hasQueue('controlled') ? await createControlled(client, prefix) : undefined;
  const blocked = hasQueue('blocked') ? await client.createQueue<string>(`${prefix}-blocked`, SETTINGS) : undefined;
  const status = (await outbox.status(pool)).find(({ queue }) => queue === orders.name);
  like(t, status, { waiting: 5, failed: 2 });
  const [relayed] = recorded.tables['message_ids'] ?? [];
  const firstOf = (column: string): string => /[\w-]+/.exec(relayed?.[column] ?? '')?.[0] ?? '';
  t.is(await outbox.messageId(pool, firstOf('outbox_ids')), firstOf('message_ids'));

  t.is(await outbox.retry(pool, orders.name), 2);
  await committed.send(pool, orders, 8, { key: '1' });
  const relay = outbox.relay({ pool, client, onError: () => undefined });
  t.teardown(() => relay.close());
  await untilRelayed(pool);
  await assertNumbers(t, orders, 8);
  like(t, await orders.send(7, { key: '0', dedupId: '7', dedupMode: 'pending' }), { duplicate: true });
  if (controlled !== undefined) await assertControls(t, outbox, pool, controlled);
  if (blocked !== undefined) await assertBlockedKey(t, outbox, pool, blocked, () => untilRelayed(pool));
}

/**
 * Checks that the inbox of `release` knows the messages that `version` has handled. The test's cluster lacks them, like one
 * that was restored from an early backup, so the relay sends them again, to queues that have stable keys.
 */
export async function assertInbox(t: ExecutionContext, release: Package, version: string): Promise<void> {
  const { inbox, outbox } = release;
  const [{ pool, prefix, recorded, hasQueue }, client] = [await load(t, release, version), await open(t, release)];
  const create = (name: string) => client.createQueue<string>(`${prefix}-${name}`, { partitions: 1, ...SETTINGS });
  const [payments, bookings, transfers] = [
    await create('payments'),
    await create('bookings'),
    await create('transfers'),
  ];
  const shipments = await client.createQueue<number>(`${prefix}-shipments`, SETTINGS);
  // The test's cluster takes the place of the recorded one, whose follow-ups no other cluster may send.
  const { cluster_id } = await new Api([url]).call<{ cluster_id: string }>('GET', `queues/${payments.name}/cluster`);
  if (recorded.tables['clusters'] !== undefined) {
    await pool.query('update phxqueue.clusters set id = $1', [cluster_id]);
    await pool.query("update phxqueue.follow_ups set source = split_part(source, '@', 1) || '@' || $1", [cluster_id]);
  }
  const relay = outbox.relay({ pool, client, onError: () => undefined });
  t.teardown(() => relay.close());
  async function receive(queue: sdk.Queue<string>, body: string): Promise<sdk.Message<string>> {
    const [message] = await queue.receive({ max: 1, waitMs: TEST_TIMEOUT_MS / 2 });
    assert.ok(message?.body === body, `the relay sends "${body}"`);
    return message;
  }
  const work = (): void => t.fail('the work runs again');

  // `inbox.once` has handled these.
  if (hasQueue('payments')) {
    const [plain, workflow] = [await receive(payments, 'plain'), await receive(payments, 'workflow')];
    t.false(await inbox.claim(pool, plain, work));
    t.false(await workflow.step.run('book', () => inbox.claim(pool, workflow, work)));
    await assertEventually(t, () => readyBodies(shipments), [1, 8]);
  }
  if (hasQueue('bookings')) {
    t.deepEqual(await claimInEachWay(inbox, pool, await receive(bookings, 'claimed')), [false, false, false]);
  }
  await committed.send(pool, bookings, 'claimed');
  t.deepEqual(await claimInEachWay(inbox, pool, await receive(bookings, 'claimed')), [true, true, true]);
  if (hasQueue('transfers')) {
    t.false(await inbox.claim(pool, await receive(transfers, 'finished'), work));
    await t.throwsAsync(inbox.claim(pool, await receive(transfers, 'half-finished'), work), {
      code: 'partly_committed',
    });
  }
}
