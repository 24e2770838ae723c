/** The outbox and the inbox continue from the schema and the rows that release 0.4.0 wrote. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { ExecutionContext } from 'ava';
import * as sdk from '../../../src/ts/client.js';
import * as postgres from '../../../src/ts/postgres.js';
import {
  assertNumbers,
  fullPostgresTest,
  newDatabase,
  openPool,
  postgresTest,
  untilRelayed,
} from '../../postgres/fixture.js';
import { newName, readyBodies, SETTINGS, sharedServer } from '../../sdk/client/fixture.js';
import { assertEventually, TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { importEntry } from '../names/sdk.js';
import { loadRelease } from '../serve/released_programs.js';
import { loadRows, PREFIX, type RecordedRows, ROWS_FILE, SCHEMA_FILE } from './recorded_rows.js';

const SCHEMA = readFileSync(SCHEMA_FILE, 'utf8');
const url = await sharedServer();

/** The entry points of one release. */
type Package = Pick<typeof sdk, 'connect'> & typeof postgres;
const THIS_RELEASE: Package = { connect: sdk.connect, ...postgres };

/** Loads the fixture into a new database, with new names for its queues. */
async function load(t: ExecutionContext, is_migrated: boolean) {
  const [pool, prefix] = [openPool(t, await newDatabase()), newName()];
  const recorded: RecordedRows = JSON.parse(readFileSync(ROWS_FILE, 'utf8').replaceAll(`"${PREFIX}-`, `"${prefix}-`));
  await pool.query(SCHEMA);
  await loadRows(pool, recorded);
  if (is_migrated) {
    await postgres.outbox.install(pool);
    // A process of the old release may still start.
    await pool.query(SCHEMA);
  }
  return { pool, prefix, recorded };
}

async function open(t: ExecutionContext, { connect }: Package): Promise<sdk.Client> {
  const client = await connect(url, { timeoutMs: TEST_TIMEOUT_MS });
  t.teardown(() => client.close({ timeoutMs: 1 }));
  return client;
}

async function assertOutbox(t: ExecutionContext, release: Package, is_migrated: boolean): Promise<void> {
  const { outbox } = release;
  const [{ pool, prefix, recorded }, client] = [await load(t, is_migrated), await open(t, release)];
  const orders = await client.createQueue<number>(`${prefix}-orders`, SETTINGS);
  const status = (await outbox.status(pool)).find(({ queue }) => queue === orders.name);
  t.like(status, { waiting: 5, failed: 2 });
  const [relayed] = recorded.tables['message_ids'] ?? [];
  const firstOf = (column: string): string => /[\w-]+/.exec(relayed?.[column] ?? '')?.[0] ?? '';
  t.is(await outbox.messageId(pool, firstOf('outbox_ids')), firstOf('message_ids'));

  t.is(await outbox.retry(pool, orders.name), 2);
  await outbox.send(pool, orders, 8, { key: '1' });
  const relay = outbox.relay({ pool, client, onError: () => undefined });
  t.teardown(() => relay.close());
  await untilRelayed(pool);
  await assertNumbers(t, orders, 8);
  t.like(await orders.send(7, { key: '0', dedupId: '7', dedupMode: 'pending' }), { duplicate: true });
}

async function assertInbox(t: ExecutionContext, release: Package, is_migrated: boolean): Promise<void> {
  const [{ pool, prefix, recorded }, client] = [await load(t, is_migrated), await open(t, release)];
  const payments = await client.createQueue<string>(`${prefix}-payments`, { keepResults: true, ...SETTINGS });
  const shipments = await client.createQueue<number>(`${prefix}-shipments`, SETTINGS);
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

for (const is_migrated of [false, true]) {
  const when = is_migrated ? 'after outbox.install' : 'without a migration';
  postgresTest(`the relay sends each row of release 0.4.0 once, ${when}`, (t) =>
    assertOutbox(t, THIS_RELEASE, is_migrated),
  );
  postgresTest(`the inbox skips what release 0.4.0 has handled and sends its follow-ups, ${when}`, (t) =>
    assertInbox(t, THIS_RELEASE, is_migrated),
  );
}

fullPostgresTest('the relay and the inbox of release 0.4.0 work on the migrated schema', async (t) => {
  const { folder } = await loadRelease(t, '0.4.0');
  const { connect } = await importEntry<typeof sdk>(folder, 'phxqueue/client');
  const release = { connect, ...(await importEntry<typeof postgres>(folder, 'phxqueue/postgres')) };
  await assertOutbox(t, release, true);
  await assertInbox(t, release, true);
});
