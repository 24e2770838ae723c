/**
 * Patches the drivers and ORMs to watch how the transaction of a claim ends. A claim without work depends on this, and a claim
 * with work uses it for what follows the work. The patches use private parts of the libraries, so add no further library.
 *
 * After a failed query, PostgreSQL turns a COMMIT into a ROLLBACK, which `pg` reports as a success. A handler that has
 * caught the query's error would return, and its message would be acknowledged without its writes.
 */
import type { EventEmitter } from 'node:events';
import { PhxQueueError } from '../../sdk/base/errors.js';
import { IDLE, ignoreError } from '../connections.js';
import type { Claim } from '../inbox/claim_arguments.js';
import type { Recorded } from '../inbox/claim_statements.js';
import { adapt, fieldOf, type Transaction } from '../transactions.js';
import { findHiddenClient } from './hidden_client.js';
import { splitStatements } from './sql_lexer.js';

const PROBLEM =
  'the transaction of a claim was rolled back, because its message was given back or a query in it failed: ' +
  'rethrow, or use a savepoint';

interface RunningQuery {
  readonly text?: string;
  callback?: (error: Error) => void;
}

/** The internals of a client of `pg`. Older versions name the running query without the underscore. */
interface PgClient {
  readonly connection?: EventEmitter;
  readonly _ending?: boolean;
  readonly _activeQuery?: RunningQuery | null;
  readonly activeQuery?: RunningQuery | null;
  query(text: string, values: string[]): unknown;
}

/** The internal object through which Prisma 6 and 7 start, commit and roll back transactions and savepoints. */
interface PrismaEngine {
  transaction?(action: string, headers: unknown, info: unknown): Promise<unknown>;
}

/** The internals of a connection of Postgres.js. Each transaction sets `reserved` to a new function. */
interface PostgresJsConnection {
  readonly reserved?: object | null;
  execute(query: PostgresJsQuery): unknown;
}

interface PostgresJsQuery {
  readonly strings: readonly string[];
  resolve(result: unknown): void;
  reject(error: Error): void;
}

/** An open transaction of Prisma with claims. */
interface PrismaTransaction {
  readonly tx: Transaction;
  /** The statements that must succeed before the commit. */
  readonly checks: [text: string, values: string[]][];
  /** Counts the transaction and its savepoints. */
  depth(): number;
}

/** What a library shows of a transaction. */
export interface Watch {
  /** Tells whether the transaction is certain to be still open. */
  readonly isOpen: () => boolean | Promise<boolean>;
  /** Runs a statement if the transaction is still open. If that statement fails, the commit fails too. */
  readonly runBeforeCommit?: (text: string, values: string[]) => void;
}

const PRISMA_SCOPE = Symbol.for('prisma.client.transaction.scope_context');
/** Versions without savepoints have this in place of a scope. */
const PRISMA_ID = Symbol.for('prisma.client.transaction.id');
/** With another executor, a query of Kysely's finished transaction would run on a connection that is back in the pool. */
const KYSELY_EXECUTOR = 'NotCommittedOrRolledBackAssertingExecutor';

/** A batch makes many claims in one transaction. */
const WATCHED = new WeakMap<EventEmitter, Watch>();
/** The open transactions with claims of each engine, by their ids. */
const WATCHED_ENGINES = new WeakMap<PrismaEngine, Map<unknown, PrismaTransaction>>();
/** For each watched connection of Postgres.js: the `reserved` of the last transaction whose end it has sent. */
const LAST_ENDED = new WeakMap<PostgresJsConnection, unknown>();
/** The `reserved` of each transaction of Postgres.js in which `runBeforeCommit` has started a statement. */
const CHECKED = new WeakSet<object>();

/**
 * Starts to watch the transaction of a claim that has just been recorded. If the claim is new and runs in a step, that step
 * must not return before the transaction has ended. With `needs_watch`, it resolves to the watch of a new claim.
 */
export async function watchClaim(
  { tx, action }: Claim,
  recorded: Recorded,
  needs_watch = false,
): Promise<Watch | undefined> {
  // A repeated claim has no writes that a rollback could lose, and an application's test rolls back on purpose.
  const must_commit = recorded.outcome === 'new' && !recorded.is_in_test;
  const watch = await watchTransaction(tx, must_commit && (needs_watch || action !== undefined));
  if (must_commit) action?.transactions.push(watch.isOpen);
  return must_commit && needs_watch ? watch : undefined;
}

/**
 * Makes the commit of a transaction fail if it rolls back, where the library needs and allows that. Without
 * `needs_state`, the caller ignores the result, which can save a query.
 */
async function watchTransaction(tx: Transaction, needs_state: boolean): Promise<Watch> {
  const scope: unknown = Reflect.get(tx, PRISMA_SCOPE);
  const prisma_id: unknown = fieldOf(scope, 'txId') ?? Reflect.get(tx, PRISMA_ID);
  if (prisma_id !== undefined) return watchPrisma(tx, prisma_id, scope);
  const getExecutor = fieldOf(tx, 'getExecutor');
  const is_kysely = typeof getExecutor === 'function';
  const is_prisma_8 = fieldOf(tx, 'invalidated') !== undefined;
  const driver = await (is_kysely || is_prisma_8 ? findHiddenClient(tx) : driverOf(tx));
  const watch = watchPg(Object(driver)) ?? (needs_state ? await watchPostgresJs(driver) : undefined);
  if (watch !== undefined) return watch;
  if (is_kysely && getExecutor.call(tx)?.constructor.name === KYSELY_EXECUTOR) {
    return { isOpen: () => probe(tx).then(Boolean, () => false) };
  }
  return { isOpen: () => fieldOf(tx, 'invalidated') === false };
}

/** Resolves to the driver's client beneath a transaction of Knex, TypeORM or Drizzle, and otherwise to `tx` itself. */
async function driverOf(tx: Transaction): Promise<unknown> {
  const knex = fieldOf(tx, 'client');
  const acquire = fieldOf(knex, 'acquireConnection');
  // In a transaction, this takes no further connection.
  if (fieldOf(knex, 'transacting') === true && typeof acquire === 'function') return acquire.call(knex);
  const runner = fieldOf(fieldOf(tx, 'manager') ?? tx, 'queryRunner');
  return fieldOf(runner, 'databaseConnection') ?? fieldOf(fieldOf(tx, 'session'), 'client') ?? tx;
}

/** Postgres.js fails a transaction after a caught error by itself. It shows its connection only to a query's hook. */
async function watchPostgresJs(sql: unknown): Promise<Watch | undefined> {
  const unsafe = fieldOf(sql, 'unsafe');
  if (typeof unsafe !== 'function' || fieldOf(sql, 'savepoint') === undefined) return undefined;
  const found: PostgresJsConnection[] = [];
  // A falsy result would mark the connection as full.
  await unsafe('select 1', [], { onexecute: (each: PostgresJsConnection): number => found.push(each) });
  const [connection] = found;
  if (!connection?.reserved) return undefined;
  const { reserved, execute } = connection;
  if (!LAST_ENDED.has(connection)) {
    LAST_ENDED.set(connection, undefined);
    // The transaction's promise can settle before `reserved` is cleared.
    const noteEnd: PostgresJsConnection['execute'] = (query) => {
      const is_end = /^(commit$|rollback$|prepare transaction)/.test(query.strings[0] ?? '');
      if (is_end) LAST_ENDED.set(connection, connection.reserved);
      if (query.strings[0] === 'commit' && CHECKED.has(Object(connection.reserved))) rejectRollback(query);
      return execute(query);
    };
    connection.execute = noteEnd;
  }
  const isOpen = (): boolean => connection.reserved === reserved && LAST_ENDED.get(connection) !== reserved;
  const runBeforeCommit = (text: string, values: string[]): void => {
    if (!isOpen()) return;
    CHECKED.add(reserved);
    unsafe(text, values).catch(ignoreError);
  };
  return { isOpen, runBeforeCommit };
}

/** Postgres.js overlooks a query that fails after the transaction's callback has returned. */
function rejectRollback(commit: PostgresJsQuery): void {
  const { resolve, reject } = commit;
  const settle = (result: unknown): void =>
    fieldOf(result, 'command') === 'ROLLBACK' ? reject(new PhxQueueError('rolled_back', PROBLEM)) : resolve(result);
  commit.resolve = settle;
}

function probe(tx: Transaction): Promise<unknown> {
  return adapt('inbox.claim', tx).query("select 'open'::text as result", []);
}

function watchPg(client: PgClient): Watch | undefined {
  const { connection } = client;
  if (typeof connection?.prependListener !== 'function') return undefined;
  if (WATCHED.has(connection)) return WATCHED.get(connection);
  let is_open = true;
  const onComplete = ({ text }: { text: string }): void => {
    if (text === 'COMMIT') stop();
    if (text !== 'ROLLBACK') return;
    const query = client._activeQuery ?? client.activeQuery;
    // A tracer may put a comment before each statement.
    if (query?.callback === undefined || splitStatements(query.text ?? '', true)?.[0]?.head[0] !== 'commit') return;
    const { callback } = query;
    query.callback = () => callback(new PhxQueueError('rolled_back', PROBLEM));
  };
  // A query rejects before PostgreSQL says whether its error has ended the transaction.
  const onError = (): void => {
    is_open = false;
  };
  const onReady = ({ status }: { status: string }): void => {
    if (status === IDLE) stop();
    else is_open = true;
  };
  const listeners = Object.entries({
    commandComplete: onComplete,
    errorMessage: onError,
    end: onError,
    readyForQuery: onReady,
  });
  const stop = (): void => {
    is_open = false;
    WATCHED.delete(connection);
    for (const [event, listener] of listeners) connection.off(event, listener);
  };
  for (const [event, listener] of listeners) connection.prependListener(event, listener);
  const isOpen = (): boolean => is_open && client._ending !== true;
  // The client runs its queries in the order of their calls.
  const runBeforeCommit = (text: string, values: string[]): void => {
    if (isOpen()) Promise.resolve(client.query(text, values)).catch(ignoreError);
  };
  const watch = { isOpen, runBeforeCommit };
  WATCHED.set(connection, watch);
  return watch;
}

/** Prisma hides its connection, so a query before the commit finds out whether the transaction has failed. */
function watchPrisma(tx: Transaction, tx_id: unknown, scope: unknown): Watch {
  const depth = (): number =>
    scope === undefined ? 1 : Number(fieldOf(fieldOf(fieldOf(scope, 'scopeState'), 'stack'), 'length'));
  const engine: PrismaEngine = Object(fieldOf(tx, '_engine'));
  const original = engine.transaction?.bind(engine);
  if (original !== undefined && !WATCHED_ENGINES.has(engine)) {
    WATCHED_ENGINES.set(engine, new Map());
    engine.transaction = async (action, headers, info) => {
      const open = WATCHED_ENGINES.get(engine);
      const id = fieldOf(info, 'id');
      try {
        const watched = open?.get(id);
        // Prisma rolls back after this error.
        if (action === 'commit' && watched?.depth() === 1) await checkPrisma(watched);
        return await original(action, headers, info);
      } finally {
        if ((open?.get(id)?.depth() ?? 0) <= 1) open?.delete(id);
      }
    };
  }
  const transactions = WATCHED_ENGINES.get(engine);
  const checks = transactions?.get(tx_id)?.checks ?? [];
  if (depth() > 0) transactions?.set(tx_id, { tx, checks, depth });
  return {
    isOpen: () => depth() > 0 && transactions?.has(tx_id) === true,
    runBeforeCommit: (text, values) => void checks.push([text, values]),
  };
}

async function checkPrisma({ tx, checks }: PrismaTransaction): Promise<void> {
  // The probe reports a check that has failed.
  for (const [text, values] of checks) await adapt('inbox.claim', tx).query(text, values).catch(ignoreError);
  await probe(tx).catch(explainAborted);
}

/** `25P02` is PostgreSQL's code for a query in a failed transaction. */
function explainAborted(cause: unknown): never {
  throw String(cause).includes('25P02') ? new PhxQueueError('rolled_back', PROBLEM, { cause }) : cause;
}
