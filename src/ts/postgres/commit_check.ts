/**
 * Watches how the transaction of a claim ends.
 *
 * After a failed query, PostgreSQL turns a COMMIT into a ROLLBACK, which `pg` reports as a success. A handler that has
 * caught the query's error would return, and its message would be acknowledged without its writes.
 */
import type { EventEmitter } from 'node:events';
import { PhxQueueError } from '../sdk/errors.js';
import { IDLE } from './connections.js';
import { findHiddenClient } from './hidden_client.js';
import { adapt, driverOf, fieldOf, type Transaction } from './transactions.js';

const PROBLEM = 'the transaction of a claim was rolled back, because a query in it failed: rethrow, or use a savepoint';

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
}

/** The internal object through which Prisma 6 and 7 start, commit and roll back transactions and savepoints. */
interface PrismaEngine {
  transaction?(action: string, headers: unknown, info: unknown): Promise<unknown>;
}

/** The internals of a connection of Postgres.js. Each transaction sets `reserved` to a new function. */
interface PostgresJsConnection {
  readonly reserved?: object | null;
  execute(query: { readonly strings: readonly string[] }): unknown;
}

/** Tells whether a transaction is certain to be still open. */
type IsOpen = () => boolean | Promise<boolean>;

const PRISMA_SCOPE = Symbol.for('prisma.client.transaction.scope_context');
/** Versions without savepoints have this in place of a scope. */
const PRISMA_ID = Symbol.for('prisma.client.transaction.id');
/** With another executor, a query of Kysely's finished transaction would run on a connection that is back in the pool. */
const KYSELY_EXECUTOR = 'NotCommittedOrRolledBackAssertingExecutor';

/** A batch makes many claims in one transaction. */
const WATCHED = new WeakMap<EventEmitter, IsOpen>();
/** The open transactions with claims of each engine, by their ids. `depth` counts the transaction and its savepoints. */
const WATCHED_ENGINES = new WeakMap<PrismaEngine, Map<unknown, { tx: Transaction; depth(): number }>>();
/** For each watched connection of Postgres.js: the `reserved` of the last transaction whose end it has sent. */
const LAST_ENDED = new WeakMap<PostgresJsConnection, unknown>();

/**
 * Makes the commit of a transaction fail if it rolls back, where the library needs and allows that. Without
 * `needs_state`, the caller ignores the result, which can save a query.
 */
export async function watchTransaction(tx: Transaction, needs_state: boolean): Promise<IsOpen> {
  const scope: unknown = Reflect.get(tx, PRISMA_SCOPE);
  const prisma_id: unknown = fieldOf(scope, 'txId') ?? Reflect.get(tx, PRISMA_ID);
  if (prisma_id !== undefined) return watchPrisma(tx, prisma_id, scope);
  const getExecutor = fieldOf(tx, 'getExecutor');
  if (typeof getExecutor === 'function' && getExecutor.call(tx)?.constructor.name === KYSELY_EXECUTOR) {
    return () => probe(tx).then(Boolean, () => false);
  }
  const is_prisma_8 = fieldOf(tx, 'invalidated') !== undefined;
  const driver = await (is_prisma_8 ? findHiddenClient(tx) : driverOf(tx));
  const watch = watchPg(Object(driver)) ?? (needs_state ? await watchPostgresJs(driver) : undefined);
  return watch ?? (() => fieldOf(tx, 'invalidated') === false);
}

/** Postgres.js fails a transaction after a caught error by itself. It shows its connection only to a query's hook. */
async function watchPostgresJs(sql: unknown): Promise<IsOpen | undefined> {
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
      return execute(query);
    };
    connection.execute = noteEnd;
  }
  return () => connection.reserved === reserved && LAST_ENDED.get(connection) !== reserved;
}

function probe(tx: Transaction): Promise<unknown> {
  return adapt('inbox.claim', tx).query("select 'open'::text as result", []);
}

function watchPg(client: PgClient): IsOpen | undefined {
  const { connection } = client;
  if (typeof connection?.prependListener !== 'function') return undefined;
  if (WATCHED.has(connection)) return WATCHED.get(connection);
  let is_open = true;
  const onComplete = ({ text }: { text: string }): void => {
    if (text === 'COMMIT') stop();
    if (text !== 'ROLLBACK') return;
    const query = client._activeQuery ?? client.activeQuery;
    if (query?.callback === undefined || !/^\s*commit\b/i.test(query.text ?? '')) return;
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
  WATCHED.set(connection, isOpen);
  return isOpen;
}

/** Prisma hides its connection, so a query before the commit finds out whether the transaction has failed. */
function watchPrisma(tx: Transaction, tx_id: unknown, scope: unknown): IsOpen {
  const depth = (): number =>
    scope === undefined ? 1 : Number(fieldOf(fieldOf(fieldOf(scope, 'scopeState'), 'stack'), 'length'));
  const engine: PrismaEngine = Object(fieldOf(tx, '_engine'));
  const original = engine.transaction?.bind(engine);
  if (original !== undefined && !WATCHED_ENGINES.has(engine)) {
    WATCHED_ENGINES.set(engine, new Map());
    engine.transaction = async (action, headers, info) => {
      const [open, id] = [WATCHED_ENGINES.get(engine), fieldOf(info, 'id')];
      try {
        const watched = open?.get(id);
        // Prisma rolls back after this error.
        if (action === 'commit' && watched?.depth() === 1) await probe(watched.tx).catch(explainAborted);
        return await original(action, headers, info);
      } finally {
        if ((open?.get(id)?.depth() ?? 0) <= 1) open?.delete(id);
      }
    };
  }
  if (depth() > 0) WATCHED_ENGINES.get(engine)?.set(tx_id, { tx, depth });
  return () => depth() > 0 && WATCHED_ENGINES.get(engine)?.has(tx_id) === true;
}

/** `25P02` is PostgreSQL's code for a query in a failed transaction. */
function explainAborted(cause: unknown): never {
  throw String(cause).includes('25P02') ? new PhxQueueError('rolled_back', PROBLEM, { cause }) : cause;
}
