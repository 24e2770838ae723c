/**
 * Runs the cases of claim_table.ts and own_claim_table.ts with one library. The arguments are a file of examples/orms or the
 * folder of Sequelize, an empty database and a server. With two more, the process is killed inside the work of a claim.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { parse } from 'node:path';
import { runInThisContext } from 'node:vm';
import pg from 'pg';
import { connect } from '../../../../src/ts/client.js';
import { type Database, inbox } from '../../../../src/ts/postgres.js';
import {
  BOOKINGS,
  type Body,
  COMMIT_CASES,
  type Library,
  pgLibrary,
  sqlSavepoint,
  WORK_CASES,
} from '../claim_table.js';
import { CommitBreaker, dieInClaim, OWN_CASES, OWN_TABLES } from '../own_claim_table.js';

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

/** Uses the adapter that the manual shows. */
function openSequelize(address: string): Library & { db: Database } {
  const { Sequelize } = createRequire(import.meta.url)(file);
  const [code] = /^const db = \{$.*?^\};$/ms.exec(readFileSync('docs/reference/postgres.md', 'utf8')) ?? [];
  const db = runInThisContext(`(sequelize) => { ${code} return db; }`)(new Sequelize(address, { logging: false }));
  return { db, transact: (body) => db.transaction(body), savepoint: sqlSavepoint };
}

async function openExample(address: string): Promise<Library & { db: Database }> {
  const { db } = await (await import(file)).open(address);
  if (name === 'pg') return { db, ...pgLibrary(db) };
  if (name === 'kysely') return { db, transact: (body) => db.transaction().execute(body), savepoint: sqlSavepoint };
  const nest = async (outer: typeof db, body: Body) =>
    (outer.$transaction ?? outer.transaction ?? outer.savepoint ?? outer.begin).call(outer, body);
  return { db, transact: (body) => nest(db, body), savepoint: name === 'prisma6' ? sqlSavepoint : nest };
}

const breaker = await CommitBreaker.start(database);
const library = name === 'sequelize' ? openSequelize(breaker.url) : await openExample(breaker.url);
const [client, pool] = [await connect(url), new pg.Pool({ connectionString: database })];
if (doomed.length > 0) await dieInClaim(client, library.db, doomed);

const serializable = SERIALIZABLE[name] ?? { isolationLevel: 'serializable' };
const setup = { client, pool, breaker, serializable, doomed_args: process.argv.slice(1), ...library };
const warnings: string[] = [];
process.on('warning', ({ message }) => warnings.push(message));
await inbox.install(pool);
await pool.query(`${BOOKINGS}; ${OWN_TABLES}`);
for (const [title, run] of [...WORK_CASES, ...(name === 'sequelize' ? [] : COMMIT_CASES), ...OWN_CASES]) {
  console.log(title);
  // Prisma 6 never returns the connection of a failed commit, so these cases would use up one pool.
  const needs_new_pool = name === 'prisma6' && / (constraint|failure|commits), if /.test(title);
  await run(needs_new_pool ? { ...setup, ...(await openExample(breaker.url)) } : setup).catch((error: unknown) => {
    console.error('failed:', title, error);
    process.exitCode = 1;
  });
}
assert.equal(warnings.filter((line) => line.startsWith('a second inbox.claim named "a"')).length, 1);
// Prisma 6 would never close the connection of a failed commit.
process.exit();
