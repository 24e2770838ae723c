/**
 * Runs the cases of claim_table.ts with one library. The arguments are a file of examples/orms or the
 * folder of Sequelize, an empty database and a server. With two more, the process is killed inside the work of a claim.
 */
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { parse } from 'node:path';
import { runInThisContext } from 'node:vm';
import pg from 'pg';
import { connect } from '../../../../src/ts/client.js';
import { type Database, inbox } from '../../../../src/ts/postgres.js';
import { BOOKINGS } from '../claim_fixture.js';
import { CLAIM_CASES, CommitBreaker, dieInClaim, OWN_TABLES } from '../claim_table.js';

const [file = '', database = '', url = '', ...doomed] = process.argv.slice(2);
const { name } = parse(file);

/** The option `transaction` for the level serializable, where it differs from that of `pg`. */
const SERIALIZABLE: Record<string, unknown> = {
  postgres_js: 'isolation level serializable',
  prisma6: { isolationLevel: 'Serializable' },
  prisma7: { isolationLevel: 'Serializable' },
  prisma8: { isolationLevel: 'Serializable' },
  sequelize: { isolationLevel: 'SERIALIZABLE' },
  typeorm: 'SERIALIZABLE',
};

/** Postgres.js fails a transaction for any query that has failed outside a savepoint of its own. */
const SAVEPOINT_METHODS: Record<string, string> = { postgres_js: 'savepoint', drizzle_postgres_js: 'transaction' };

/** Uses the adapter that the manual shows. */
function openSequelize(address: string): Database {
  const { Sequelize } = createRequire(import.meta.url)(file);
  const [code] = /^const db = \{$.*?^\};$/ms.exec(readFileSync('docs/reference/postgres.md', 'utf8')) ?? [];
  return runInThisContext(`(sequelize) => { ${code} return db; }`)(new Sequelize(address, { logging: false }));
}

async function openExample(address: string): Promise<Database> {
  return (await (await import(file)).open(address)).db;
}

const breaker = await CommitBreaker.start(database);
const db = name === 'sequelize' ? openSequelize(breaker.url) : await openExample(breaker.url);
const [client, pool] = [await connect(url), new pg.Pool({ connectionString: database })];
if (doomed.length > 0) await dieInClaim(client, db, doomed);

const serializable = SERIALIZABLE[name] ?? { isolationLevel: 'serializable' };
const savepoint_method = SAVEPOINT_METHODS[name];
const setup = { client, pool, breaker, serializable, savepoint_method, doomed_args: process.argv.slice(1), db };
await inbox.install(pool);
await pool.query(`${BOOKINGS}; ${OWN_TABLES}`);
for (const [title, run] of CLAIM_CASES) {
  console.log(title);
  // Prisma 6 never returns the connection of a failed commit, so these cases would use up one pool.
  const needs_new_pool = name === 'prisma6' && / (constraint|failure|commits), if /.test(title);
  await run(needs_new_pool ? { ...setup, db: await openExample(breaker.url) } : setup).catch((error: unknown) => {
    console.error('failed:', title, error);
    process.exitCode = 1;
  });
}
// Prisma 6 would never close the connection of a failed commit.
process.exit();
