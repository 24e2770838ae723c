/** What stored_rows.test.ts shares with its long cases. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { ExecutionContext } from 'ava';
import type * as sdk from '../../../src/ts/client.js';
import * as postgres from '../../../src/ts/postgres.js';
import { assertNumbers, newDatabase, openPool, untilRelayed } from '../../postgres/fixture.js';
import { newName, readyBodies, SETTINGS } from '../../sdk/client/fixture.js';
import { like } from '../../support/like.js';
import { sharedServer } from '../../support/node.js';
import { assertEventually, TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { levelOfRelease } from '../names/releases.js';
import { Api } from '../serve/released_cluster.js';
import { claimInEachWay } from './claims.js';
import { assertControls, createControlled } from './controls.js';
import { loadRows, PREFIX, postgresFiles, type RecordedRows } from './recorded_rows.js';

const url = await sharedServer();

/** The entry points of one release. */
export type Package = Pick<typeof sdk, 'connect'> & typeof postgres;

/** Loads the fixture into a new database, with new names for its queues. */
async function load(t: ExecutionContext, version: string, is_migrated: boolean) {
  const [pool, prefix] = [openPool(t, await newDatabase()), newName()];
  const files = postgresFiles(version);
  const schema = readFileSync(files.schema, 'utf8');
  const recorded: RecordedRows = JSON.parse(readFileSync(files.rows, 'utf8').replaceAll(`"${PREFIX}-`, `"${prefix}-`));
  await pool.query(schema);
  await loadRows(pool, recorded);
  if (is_migrated) {
    await postgres.outbox.install(pool);
    // A process of the old release may still start.
    await pool.query(schema);
  }
  return { pool, prefix, recorded };
}

async function open(t: ExecutionContext, { connect }: Package): Promise<sdk.Client> {
  const client = await connect(url, { timeoutMs: TEST_TIMEOUT_MS });
  t.teardown(() => client.close({ timeoutMs: 1 }));
  return client;
}

/** Checks that the relay of `release` sends the rows that `version` wrote. */
export async function assertOutbox(
  t: ExecutionContext,
  release: Package,
  version: string,
  is_migrated: boolean,
): Promise<void> {
  const { outbox } = release;
  const [{ pool, prefix, recorded }, client] = [await load(t, version, is_migrated), await open(t, release)];
  const orders = await client.createQueue<number>(`${prefix}-orders`, SETTINGS);
  const controlled = levelOfRelease(version) >= 8 ? await createControlled(client, prefix) : undefined;
  const status = (await outbox.status(pool)).find(({ queue }) => queue === orders.name);
  like(t, status, { waiting: 5, failed: 2 });
  const [relayed] = recorded.tables['message_ids'] ?? [];
  const firstOf = (column: string): string => /[\w-]+/.exec(relayed?.[column] ?? '')?.[0] ?? '';
  t.is(await outbox.messageId(pool, firstOf('outbox_ids')), firstOf('message_ids'));

  t.is(await outbox.retry(pool, orders.name), 2);
  await outbox.send(pool, orders, 8, { key: '1' });
  const relay = outbox.relay({ pool, client, onError: () => undefined });
  t.teardown(() => relay.close());
  await untilRelayed(pool);
  await assertNumbers(t, orders, 8);
  like(t, await orders.send(7, { key: '0', dedupId: '7', dedupMode: 'pending' }), { duplicate: true });
  if (controlled !== undefined) await assertControls(t, outbox, pool, controlled);
}

/** Checks that the inbox of `release` continues from the rows that `version` wrote. */
export async function assertInbox(
  t: ExecutionContext,
  release: Package,
  version: string,
  is_migrated: boolean,
): Promise<void> {
  const [{ pool, prefix, recorded }, client] = [await load(t, version, is_migrated), await open(t, release)];
  const payments = await client.createQueue<string>(`${prefix}-payments`, { keepResults: true, ...SETTINGS });
  const shipments = await client.createQueue<number>(`${prefix}-shipments`, SETTINGS);
  // The test's cluster takes the place of the recorded one, whose follow-ups no other cluster may send.
  if (recorded.tables['clusters'] !== undefined) {
    const { cluster_id } = await new Api([url]).call<{ cluster_id: string }>('GET', `queues/${payments.name}/cluster`);
    await pool.query('update phxqueue.clusters set id = $1', [cluster_id]);
    await pool.query("update phxqueue.follow_ups set source = split_part(source, '@', 1) || '@' || $1", [cluster_id]);
  }
  const book = release.inbox.once(pool, (message: sdk.Message<string>) => {
    message.sendOnAck(shipments, 15, { key: '1' });
    return 'booked now';
  });
  payments.work((message) =>
    message.body === 'workflow' ? message.step.run('book', () => book(message)) : book(message),
  );
  const resultOf = async (body: string, headers = {}): Promise<unknown> =>
    payments.result((await payments.send(body, { headers })).id, { timeoutMs: TEST_TIMEOUT_MS });

  // The inbox recognises a relayed message by its header and its body.
  const relayed = recorded.tables['sent']?.filter(({ queue }) => queue === payments.name) ?? [];
  const [plain, workflow] = relayed.map(({ message }) => JSON.parse(message ?? '').headers);
  assert.ok(plain && workflow, 'the fixture has both relayed messages');
  t.is(await resultOf('plain', plain), 'booked');
  t.is(await resultOf('workflow', workflow), 'booked in a step');
  await assertEventually(t, () => readyBodies(shipments), [1, 8]);
  t.is(await resultOf('new'), 'booked now');
  await assertEventually(t, () => readyBodies(shipments), [1, 8, 15]);
}

/** Checks that the inbox of `release` knows the claims that `version` wrote. */
export async function assertClaims(
  t: ExecutionContext,
  release: Package,
  version: string,
  is_migrated: boolean,
): Promise<void> {
  const [{ pool, prefix, recorded }, client] = [await load(t, version, is_migrated), await open(t, release)];
  const bookings = await client.createQueue<string>(`${prefix}-bookings`, { keepResults: true, ...SETTINGS });
  bookings.work((message) => claimInEachWay(release.inbox, pool, message));
  const answersFor = async (headers = {}): Promise<unknown> =>
    bookings.result((await bookings.send('claimed', { headers })).id, { timeoutMs: TEST_TIMEOUT_MS });
  const relayed = recorded.tables['sent']?.find(({ queue }) => queue === bookings.name);
  t.deepEqual(await answersFor(JSON.parse(relayed?.['message'] ?? '').headers), [false, false, false]);
  t.deepEqual(await answersFor(), [true, true, true]);
  if (levelOfRelease(version) < 8) return;

  const transfers = await client.createQueue<string>(`${prefix}-transfers`, SETTINGS);
  for (const row of recorded.tables['sent']?.filter(({ queue }) => queue === transfers.name) ?? []) {
    const { body, headers } = JSON.parse(row['message'] ?? '');
    await transfers.send(JSON.parse(body), { headers });
  }
  const [finished, half_finished] = await transfers.receive({ max: 2 });
  assert.ok(finished && half_finished, 'the fixture has both relayed messages');
  const work = (): void => t.fail('the work runs again');
  t.false(await release.inbox.claim(pool, finished, work));
  await t.throwsAsync(release.inbox.claim(pool, half_finished, work), { code: 'partly_committed' });
}
