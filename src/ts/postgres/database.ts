/** What the outbox and the inbox need of the application's `pg` objects. Nothing here loads `pg`. */
import type { Pool, PoolClient, QueryResult } from 'pg';
import { describeValue } from '../common/text/describe.js';
import { argumentError, PhxQueueError } from '../sdk/base/errors.js';
import {
  codeOf,
  discard,
  hasTransaction,
  ignoreError,
  queryAlone,
  queryInTime,
  takeAnyConnection,
} from './connections.js';
import { SCHEMA_VERSION } from './schema/version.js';

/** The longest time for which the outbox and the inbox keep a row: about 10 years. */
export const KEEP_MS_MAX = 3_660 * 24 * 3_600_000;

const SQLSTATE = /^[0-9A-Z]{5}$/;
/** PostgreSQL's codes for a missing schema, table and function. */
const MISSING_CODES: readonly unknown[] = ['3F000', '42P01', '42883'];

/** A pool or a client of `pg`, or another object with such a `query` method. */
export interface Queryable {
  query(text: string, values?: unknown[]): Promise<{ readonly rows: unknown[] }>;
}

/** Throws `invalid_argument` unless `database` can run a query. `call` names the function that got it. */
export function checkQueryable(call: string, database: Queryable): void {
  if (typeof database?.query === 'function') return;
  throw argumentError(`the first argument of ${call} must be a pg client or pool, not ${describeValue(database)}`);
}

/** Throws `invalid_argument` unless `pool` is a pool. A single client also has `connect`, with another meaning. */
export function checkPool(call: string, pool: object): void {
  if (typeof pool === 'object' && pool !== null && 'totalCount' in pool) return;
  throw argumentError(`${call} needs a pg.Pool, because it takes its own connection`);
}

/**
 * Runs a statement. On a pool it has time limits, and runs at read committed unless a transaction is open. A single
 * connection belongs to the caller, who sets its limits and its transaction.
 */
export async function runQuery(
  database: Queryable,
  text: string,
  values: unknown[] = [],
  limit_ms?: number,
): Promise<{ readonly rows: unknown[] }> {
  if (!('totalCount' in database && 'options' in database)) return database.query(text, values);
  const pool = database as unknown as Pool;
  const client = await takeAnyConnection(pool);
  // A test or a migration may run its own transaction on a pool of one connection.
  const run = (await hasTransaction(pool, client)) ? queryInTime : queryAlone;
  return releaseAfter(pool, client, () => run(pool, client, text, values, limit_ms));
}

async function releaseAfter(pool: Pool, client: PoolClient, query: () => Promise<QueryResult>): Promise<QueryResult> {
  client.on('error', ignoreError);
  try {
    const result = await query();
    client.off('error', ignoreError).release();
    return result;
  } catch (error) {
    void discard(pool, client);
    throw error;
  }
}

/** Runs a query, and resolves to its rows, whose type the caller states. */
export async function selectRows<Row>(database: Queryable, select: string, values: unknown[] = []): Promise<Row[]> {
  // No custom type parser of the application changes a text.
  const as_json = `select coalesce(json_agg(found), '[]')::text as json from (${select}) found`;
  const { rows } = await runQuery(database, as_json, values).catch(rethrowWithRemedy);
  return JSON.parse((rows[0] as { json: string }).json);
}

/**
 * Like `selectRows`, but commits before PostgreSQL sends the rows. If they exceed the socket's buffers, a frozen process
 * would otherwise keep the statement's locks. `database` must run its queries with `queryAlone`.
 */
export async function commitAndRead<Row>(database: Queryable, statement: string, values: unknown[]): Promise<Row[]> {
  // A setting carries the rows over the commit. `convert_to` rolls back if the connection's encoding cannot express them.
  const text = `begin; with found as (${statement})
    select length(convert_to(set_config('phxqueue.reply', coalesce(json_agg(found), '[]')::text, false), pg_client_encoding()))
    from found; commit; select current_setting('phxqueue.reply') as json, set_config('phxqueue.reply', '', false)`;
  const { rows } = await database.query(text, values).catch(rethrowWithRemedy);
  return JSON.parse((rows[0] as { json: string }).json);
}

/** Whether PostgreSQL could not convert a text between the database's encoding and that of the connection. */
export function isEncodingError(error: unknown): boolean {
  return codeOf(error) === '22021' || codeOf(error) === '22P05';
}

/** Escapes as in JSON the characters that a database may be unable to store: NUL, and those that its encoding may lack. */
export function toAscii(text: string): string {
  const escapeUnit = (unit: string): string => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return text.replace(/[\0\u0080-\uffff]/g, escapeUnit);
}

/** Finds PostgreSQL's SQLSTATE and message in the error of a driver or an ORM. */
export function postgresErrorOf(error: unknown): { readonly state: unknown; readonly message: string } | undefined {
  if (!(error instanceof Error)) return undefined;
  const { message } = error;
  if (codeOf(error) === 'P2010') {
    // Prisma before version 8 ends its message with PostgreSQL's state and text. Pages of source code may precede them.
    const [quoted = message, state] = /Code: `(\w+)`.*/s.exec(message) ?? [];
    return { state, message: quoted };
  }
  const state = Reflect.get(error, 'sqlState') ?? codeOf(error);
  if (typeof state === 'string' && SQLSTATE.test(state)) return { state, message };
  // Drizzle and Sequelize wrap the driver's error.
  return postgresErrorOf(error.cause ?? Reflect.get(error, 'original'));
}

/** Throws the error of one of our own statements, or `upgrade_required` if the schema is outdated or missing. */
export function rethrowWithRemedy(error: unknown): never {
  if (!MISSING_CODES.includes(postgresErrorOf(error)?.state)) throw error;
  const problem =
    `this client needs version ${SCHEMA_VERSION} of the PostgreSQL schema phxqueue, ` +
    'but the database has an older one or none';
  const remedy = `run outbox.install(pool) or "phxqueue relay" as the schema's owner`;
  throw new PhxQueueError('upgrade_required', `${problem}: ${remedy}`, { cause: error });
}
