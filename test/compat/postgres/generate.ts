/**
 * Writes the PostgreSQL schema and its rows in test/fixtures with a built checkout of release 1.0.0 or later:
 * `node dist/test/compat/postgres/generate.js RELEASE_FOLDER`.
 */

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { rm, writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import { promisify } from 'node:util';
import pg from 'pg';
import { PostgresServer } from '../../../harness/postgres.js';
import type * as Sdk from '../../../src/ts/client.js';
import type * as Postgres from '../../../src/ts/postgres.js';
import { committing } from '../../postgres/committed.js';
import { until } from '../../support/waiting.js';
import { versionOf } from '../names/releases.js';
import { importEntry } from '../names/sdk.js';
import { withReleasedNode } from '../serve/released_cluster.js';
import { claimInEachWay } from './claims.js';
import { createControlled, writeControls } from './controls.js';
import { PREFIX, postgresFiles, saveRows } from './recorded_rows.js';
import { writeRefused, writeUnsent } from './version_6.js';

const [folder] = process.argv.slice(2);
assert.ok(folder, 'usage: generate.js RELEASE_FOLDER');
const release = resolve(folder);
const files = postgresFiles(versionOf(release));
const { connect } = await importEntry<typeof Sdk>(release, 'phxqueue/client');
const { inbox, outbox } = await importEntry<typeof Postgres>(release, 'phxqueue/postgres');

async function relayAll(pool: pg.Pool, client: Sdk.Client): Promise<void> {
  const relay = outbox.relay({ pool, client });
  await until('all rows are relayed', async () => (await outbox.status(pool)).every(({ waiting }) => waiting === 0));
  await relay.close();
}

/** Backs up the empty queues of the claims. Stable keys depend on the cluster, so only its restore repeats them. */
async function writeBackup(client: Sdk.Client, url: string): Promise<void> {
  for (const name of ['bookings', 'transfers']) await client.createQueue(`${PREFIX}-${name}`);
  await rm(files.backup, { force: true });
  const env = { ...process.env, PHXQUEUE_URL: url };
  await promisify(execFile)(resolve(release, 'bin', 'phxqueue'), ['backup', 'create', files.backup], { env });
}

/** Relays a message, and claims it. */
async function writeClaims(pool: pg.Pool, client: Sdk.Client): Promise<void> {
  const bookings = await client.createQueue<string>(`${PREFIX}-bookings`);
  await committing(outbox).send(pool, bookings, 'claimed');
  await relayAll(pool, client);
  const [message] = await bookings.receive({ waitMs: 30_000 });
  assert.ok(message);
  assert.deepEqual(await claimInEachWay(inbox, pool, message), [true, true, true]);
  await message.ack();
}

/** Claims two relayed messages with their work. The second one's work commits a part of its writes, and fails. */
async function writeClaimsWithWork(pool: pg.Pool, client: Sdk.Client): Promise<void> {
  const transfers = await client.createQueue<string>(`${PREFIX}-transfers`);
  for (const body of ['finished', 'half-finished']) await committing(outbox).send(pool, transfers, body);
  await relayAll(pool, client);
  const [finished, half_finished] = await transfers.receive({ max: 2, waitMs: 30_000 });
  assert.ok(finished && half_finished);
  assert.ok(await inbox.claim(pool, finished, () => undefined));
  const commitAndFail = async (tx: pg.PoolClient): Promise<never> => {
    await tx.query('commit');
    throw new Error('bank offline');
  };
  await assert.rejects(inbox.claim(pool, half_finished, commitAndFail));
}

/** Writes rows for the numbers 1 to 7. The first three are numbered, 4 and 5 are set aside, and the rest are new. */
async function writeOutbox(pool: pg.Pool, queue: string): Promise<void> {
  const send = async (...numbers: number[]): Promise<void> => {
    for (const number of numbers) {
      const options = { key: String(number % 7), dedupId: String(number), retry: { maxAttempts: 1 } };
      await committing(outbox).send(pool, queue, number, { dedupMode: 'pending', ...options });
    }
  };
  await pool.query("update phxqueue.relay set renewed_at = '2000-01-01'");
  await send(1, 2, 3);
  await pool.query('select phxqueue.hold_lease(gen_random_uuid(), 6)');
  await pool.query('select phxqueue.next_rows(holder, $1, null, null, 10, $2) from phxqueue.relay', [
    queue,
    { queue_id: 'lost', incarnation: 'lost' },
  ]);
  await pool.query("update phxqueue.relay set renewed_at = '2000-01-01'");
  await send(4, 5);
  await pool.query("select phxqueue.fail_queue($1, 'message_too_large', 'too large')", [queue]);
  await send(6, 7);
}

const server = await PostgresServer.start({ fsync: 'off', timezone: 'UTC' });
const pool = new pg.Pool({ connectionString: server.url() }).on('error', () => undefined);
try {
  await outbox.install(pool);
  await withReleasedNode(release, async (url) => {
    const client = await connect(url);
    try {
      await writeBackup(client, url);
      await writeClaims(pool, client);
      await writeClaimsWithWork(pool, client);
      await writeRefused(outbox, pool, client);
      await writeControls(outbox, pool, await createControlled(client, PREFIX), () => relayAll(pool, client));
    } finally {
      await client.close({ timeoutMs: 1 });
    }
  });
  await writeUnsent(outbox, pool);
  await writeOutbox(pool, `${PREFIX}-orders`);
  await writeFile(files.schema, outbox.installSql);
  await writeFile(files.rows, `${JSON.stringify(await saveRows(pool), null, 1)}\n`);
} finally {
  await pool.end();
  await server.close();
}
