/** The connection of one delivery. It watches that only the inbox ends the transaction. */
import type { Pool, PoolClient, QueryResult } from 'pg';
import { PhxQueueError } from '../../sdk/base/errors.js';
import {
  codeOf,
  discard,
  IDLE,
  ignoreError,
  inTime,
  internalsOf,
  lastResult,
  optionsOf,
  queryAlone,
  queryInTime,
} from '../connections.js';
import type { Queryable } from '../database.js';
import { HandlerQueries, type QueryTarget } from './handler_queries.js';
import { OPEN_GUARD } from './nested_transactions.js';

/** The limit for the inbox's own statements. It is long, because a claim waits for another delivery's handler. */
const STATEMENT_MS_MAX = 120_000;

/** Keeps a connection of the pool until `release` or `close`. */
export class InboxConnection implements QueryTarget {
  readonly client: PoolClient;
  standard_strings = true;
  isolation = 'read committed';
  /** Runs statements outside the transaction, each in one of its own. */
  readonly outside: Queryable = { query: (text, values) => this.#queryAlone(text, values) };
  readonly #pool: Pool;
  #handler: HandlerQueries | undefined;
  #must_stay_open = false;
  /** Set once the connection has returned to the pool, or is being closed. */
  #end: PhxQueueError | undefined;

  constructor(pool: Pool, client: PoolClient) {
    this.#pool = pool;
    this.client = client.on('error', ignoreError);
    // The listener must come before that of `pg`, which sends the next query.
    internalsOf(client).connection?.prependListener('readyForQuery', this.#onReady);
    internalsOf(client).connection?.on('parameterStatus', this.#onParameter);
  }

  checkOpen(): void {
    // The native client of `pg` has no events for the protocol's messages.
    this.#onReady({ status: internalsOf(this.client).getTransactionStatus?.() });
    if (this.#end !== undefined) throw this.#end;
  }

  /** Runs a statement of the inbox. */
  async query(text: string, values?: unknown[]): Promise<QueryResult> {
    this.checkOpen();
    return queryInTime(this.#pool, this.client, text, values, STATEMENT_MS_MAX).catch(this.explain);
  }

  /** Replaces `pg`'s "Connection terminated" with the reason for which the inbox has closed the connection. */
  readonly explain = (error: unknown): never => {
    throw codeOf(error) === undefined ? (this.#end ?? error) : error;
  };

  /** Opens the transaction, at the isolation level that the application has chosen. */
  async begin(): Promise<void> {
    await this.query(`begin; ${OPEN_GUARD}`);
    this.#must_stay_open = true;
  }

  /** Calls a handler with its `tx`, and waits for all its queries. `beforeQuery` may throw to refuse one. */
  async lend<Result>(handle: (tx: PoolClient) => Result | Promise<Result>, beforeQuery: () => void): Promise<Result> {
    const handler = new HandlerQueries(this, beforeQuery);
    this.#handler = handler;
    try {
      const result = await handle(handler.tx);
      if (handler.is_busy) await inTime(handler.drain(), optionsOf(this.#pool).query_timeout || STATEMENT_MS_MAX);
      return result;
    } finally {
      handler.end();
    }
  }

  /** Throws unless the handler's work may commit. */
  async checkHandler(): Promise<void> {
    await this.#handler?.transactions.finish();
  }

  /** Resolves to false if the transaction had failed, which PostgreSQL answers with a rollback and no error. */
  async commit(): Promise<boolean> {
    const transactions = this.#handler?.transactions;
    if (transactions?.failure !== undefined) throw transactions.failure;
    this.#must_stay_open = false;
    return lastResult(await this.query(transactions?.commit_sql ?? 'commit')).command === 'COMMIT';
  }

  async rollback(): Promise<void> {
    this.#must_stay_open = false;
    await this.query('rollback');
  }

  /** Returns the connection to the pool. No transaction may be open. */
  release(): void {
    if (this.#stop('has ended')) this.client.off('error', ignoreError).release();
  }

  /** Closes the connection, which rolls back. */
  close(): void {
    if (this.#stop('has been rolled back')) void discard(this.#pool, this.client);
  }

  async #queryAlone(text: string, values?: unknown[]): Promise<QueryResult> {
    this.checkOpen();
    return queryAlone(this.#pool, this.client, text, values);
  }

  /** Refuses further queries, and returns whether this is the first call. */
  #stop(state: string): boolean {
    if (this.#end !== undefined) return false;
    this.#end = new PhxQueueError('rolled_back', `the transaction of inbox.once ${state}`);
    internalsOf(this.client).connection?.off('readyForQuery', this.#onReady).off('parameterStatus', this.#onParameter);
    return true;
  }

  /** Outside a transaction, each further write would commit by itself. */
  readonly #onReady = ({ status }: { status?: string | null | undefined }): void => {
    if (status === IDLE && this.#must_stay_open && this.#stop('was ended by its handler')) this.client.release(true);
  };

  readonly #onParameter = (message: { parameterName: string; parameterValue: string }): void => {
    if (message.parameterName !== 'standard_conforming_strings') return;
    this.standard_strings = message.parameterValue === 'on';
  };
}
