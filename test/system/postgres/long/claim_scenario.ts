/**
 * Runs the cases of claim_table.ts with one library. The arguments are a file of examples/orms or the folder of Sequelize,
 * an empty database and a server. With a queue as a fourth, the process is killed inside the work of a claim.
 */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { parse } from 'node:path';
import { runInThisContext } from 'node:vm';
import pg from 'pg';
import { connect } from '../../../../src/ts/client.js';
import { inbox } from '../../../../src/ts/postgres.js';
import {
  BOOKINGS,
  type Body,
  book,
  COMMIT_CASES,
  claim,
  countBookings,
  type Library,
  newJobs,
  pgLibrary,
  sqlSavepoint,
  WORK_CASES,
} from '../claim_table.js';

const [file = '', database = '', url = '', doomed_queue] = process.argv.slice(2);
const { name } = parse(file);

/** Uses the adapter that the manual shows. */
function openSequelize(): Library {
  const { Sequelize } = createRequire(import.meta.url)(file);
  const sequelize = new Sequelize(database, { logging: false });
  const [code] = /^const tx = \{$.*?^\};$/ms.exec(readFileSync('docs/reference/postgres.md', 'utf8')) ?? [];
  const adapt = runInThisContext(`(sequelize, transaction) => { ${code} return tx; }`);
  return {
    transact: (body) => sequelize.transaction((transaction: unknown) => body(adapt(sequelize, transaction))),
    savepoint: sqlSavepoint,
  };
}

async function openExample(): Promise<Library> {
  const { db } = await (await import(file)).open(database);
  if (name === 'pg') return pgLibrary(db);
  if (name === 'kysely') return { transact: (body) => db.transaction().execute(body), savepoint: sqlSavepoint };
  const nest = async (outer: typeof db, body: Body) => (outer.$transaction ?? outer.transaction).call(outer, body);
  return { transact: (body) => nest(db, body), savepoint: name === 'prisma6' ? sqlSavepoint : nest };
}

const library = name === 'sequelize' ? openSequelize() : await openExample();
const [client, pool] = [await connect(url), new pg.Pool({ connectionString: database })];
const setup = { client, pool, ...library };

async function bookNext(queue: string, afterBooking?: () => void): Promise<void> {
  const [message] = await client.queue<string>(queue).receive({ waitMs: 20_000, leaseMs: 1_000 });
  assert.ok(message);
  await library.transact((tx) => claim(tx, message, () => book(tx, message).then(afterBooking)));
}

if (doomed_queue !== undefined) {
  await bookNext(doomed_queue, () => process.kill(process.pid, 'SIGKILL'));
  assert.fail('the work has not run');
}

await inbox.install(pool);
await pool.query(BOOKINGS);
for (const [title, run] of [...WORK_CASES, ...(name === 'sequelize' ? [] : COMMIT_CASES)]) {
  await run(setup).catch((error: unknown) => {
    console.error(title, error);
    process.exitCode = 1;
  });
}

const { queue } = await newJobs(setup);
const child = spawn(process.execPath, [...process.argv.slice(1), queue.name], { stdio: 'inherit' });
assert.deepEqual(await once(child, 'exit'), [null, 'SIGKILL']);
await bookNext(queue.name);
assert.equal(await countBookings(setup, queue), 1);
// Prisma 6 would never close the connection of a failed commit.
process.exit();
