/** Runs the transactions that a handler opens as savepoints in the transaction of the inbox. */
import { randomBytes } from 'node:crypto';
import type { PoolClient, QueryResult } from 'pg';
import { PhxQueueError } from '../sdk/errors.js';
import { codeOf, SERIALIZATION_FAILURE } from './database.js';
import { changesOf } from './scoped_changes.js';
import { type Statement, tokensOf } from './sql_lexer.js';
import { TransactionScope } from './transaction_scope.js';

/**
 * PostgreSQL runs the query of a cursor WITH HOLD at the commit, and this one fails. While the cursor is open, no
 * statement can therefore commit the transaction, by whatever way it reaches the server.
 */
export const OPEN_GUARD = `declare phxqueue_guard cursor with hold for
  select current_setting('only the inbox may commit its transaction')`;

/** The codes for a statement that PostgreSQL refuses within a transaction, such as VACUUM or a procedure's COMMIT. */
const NEEDS_OWN_TRANSACTION: readonly unknown[] = ['25001', '2D000'];
/** The first words of the statements that a ROLLBACK need not undo. */
const READS: readonly unknown[] = ['select', 'show'];
/** Finds a row if an open savepoint has written or locked a row, for which it gets a transaction id of its own. */
const FIND_OPEN_WRITES = "select from pg_locks where pid = pg_backend_pid() and locktype = 'transactionid' offset 1";
/** Takes each advisory lock of the session for the transaction too. That never waits. */
const KEEP_ADVISORY_LOCKS = `select case
    when objsubid = 1 and mode = 'ShareLock' then pg_advisory_xact_lock_shared(classid::bigint << 32 | objid::bigint)
    when objsubid = 1 then pg_advisory_xact_lock(classid::bigint << 32 | objid::bigint)
    when mode = 'ShareLock' then pg_advisory_xact_lock_shared(classid::integer, objid::integer)
    else pg_advisory_xact_lock(classid::integer, objid::integer) end
  from pg_locks where pid = pg_backend_pid() and locktype = 'advisory'`;
const READ_DEFAULTS = `select current_setting('default_transaction_isolation') as isolation,
  current_setting('default_transaction_read_only') as read_only`;
/** The isolation levels at which a transaction keeps its first snapshot, weakest first. */
const SNAPSHOT_LEVELS: readonly string[] = ['repeatable read', 'serializable'];
const ENDING = /^\w+(?: work| transaction)?(?: and (?:no chain|(chain)))?$/;

/** What a statement does to the transaction. */
export type Effect = 'begin' | 'commit' | 'rollback' | 'savepoint' | 'set_mode' | 'close_all' | 'unsupported' | 'none';

/** Classifies a statement by its first tokens. */
export function effectOf({ head, text }: Statement): Effect {
  const [first, second, third] = head;
  if (first === 'begin' || first === 'start') return 'begin';
  if (first === 'savepoint' || first === 'release') return 'savepoint';
  if (first === 'rollback' && (second === 'to' || third === 'to')) return 'savepoint';
  if (first === 'commit' || first === 'end') return ENDING.test(head.join(' ')) ? 'commit' : 'unsupported';
  if (first === 'rollback' || first === 'abort') return ENDING.test(head.join(' ')) ? 'rollback' : 'unsupported';
  // A prepared statement may have the name "transaction".
  if (first === 'prepare' && second === 'transaction' && third === "'") return 'unsupported';
  if (first === 'close' && second === 'all') return 'close_all';
  const sets_mode = (first === 'set' && head.includes('transaction')) || /transaction_read_only/i.test(text);
  return sets_mode ? 'set_mode' : 'none';
}

/** The connection on which the inbox has begun its transaction. */
export interface OuterTransaction {
  readonly client: PoolClient;
  /** The session's setting `standard_conforming_strings`. */
  readonly standard_strings: boolean;
  /** The transaction's isolation level. */
  readonly isolation: string;
}

/** A transaction that the handler has begun. */
interface Level {
  readonly savepoint: string;
  /** The handler's BEGIN, with its modes. */
  readonly begin: string;
  /** Whether it follows other statements of its text, which PostgreSQL would make a part of it. */
  readonly is_late: boolean;
  has_new_mode: boolean;
  /** Whether a transaction within it has committed. */
  has_inner_commit: boolean;
}

/** The transactions of one call of a handler. Its owner runs one statement at a time. */
export class NestedTransactions {
  /** Why the attempt must not commit. The handler's queries still run, so that it can throw an error of its own. */
  failure: PhxQueueError | undefined;
  readonly #send: (text: string) => Promise<QueryResult>;
  readonly #outer: OuterTransaction;
  readonly #scope: TransactionScope;
  readonly #levels: Level[] = [];
  /** The statements that have had a serialization failure. */
  readonly #conflicts = new Set<string>();
  /** No savepoint of the handler can have this name. */
  readonly #name = `phxqueue_${randomBytes(8).toString('hex')}`;
  #savepoints = 0;
  /** Whether a savepoint surrounds the handler's savepoints and modes outside its transactions. Its release ends them. */
  #has_base = false;
  #has_guard = true;
  #has_committed = false;
  /** Whether a statement other than a read has run outside the handler's transactions since the last of them ended. */
  #has_bare_write = false;
  /** Whether any statement of the current text has. */
  #has_bare_statement_in_text = false;
  /** Whether a statement other than a read has run outside the handler's transactions at any time. */
  #had_bare_write = false;
  /** Whether a ROLLBACK has ended a transaction, but may have been the `finally` block of one within it. */
  #has_doubtful_rollback = false;
  /** Whether the last statement has ended a transaction. */
  #follows_end = false;
  #has_new_defaults = false;
  /** Whether the handler has taken a lock that would precede its transaction's snapshot on a plain connection. */
  #has_early_lock = false;

  /** `send` runs a text of ours, and resolves to the result of its last statement. */
  constructor(outer: OuterTransaction, send: (text: string) => Promise<QueryResult>) {
    this.#outer = outer;
    this.#scope = new TransactionScope(outer.client, send);
    this.#send = send;
  }

  /** The statements that commit the inbox's transaction. */
  get commit_sql(): string {
    return this.#has_guard ? 'close phxqueue_guard; commit' : 'commit';
  }

  /** Makes the attempt fail, and returns an error for the handler. */
  fail(problem: string, cause?: unknown): PhxQueueError {
    const error = new PhxQueueError('rolled_back', problem, { cause });
    this.failure ??= error;
    return error;
  }

  /** Notes that the next statement is the first of its text. */
  startText(): void {
    this.#has_bare_statement_in_text = false;
  }

  /** Runs a statement. `sendAsGiven` sends it with the handler's `values` and options. */
  async run(statement: Statement, sendAsGiven: () => Promise<QueryResult>, values?: unknown): Promise<QueryResult> {
    const effect = effectOf(statement);
    if (effect === 'unsupported') {
      throw this.fail(`a handler of inbox.once cannot run this form of ${statement.head[0]?.toUpperCase()}`);
    }
    if (effect === 'begin' || effect === 'commit' || effect === 'rollback') return this.#translate(statement, effect);
    if (this.#scope.has_committed) await this.#endCommitted();
    this.#follows_end = false;
    const { text } = statement;
    const level = this.#levels.at(-1);
    if (this.#outer.isolation === 'repeatable read') this.#checkSnapshot(statement, level !== undefined);
    // The next holder of the lock would not see the writes that the handler takes for committed.
    if (this.#has_committed && /pg_advisory_unlock/i.test(text)) await this.#send(KEEP_ADVISORY_LOCKS);
    if (level === undefined) {
      this.#has_bare_write ||= !READS.includes(statement.head[0]);
      this.#had_bare_write ||= this.#has_bare_write;
      this.#has_bare_statement_in_text = true;
      if (!this.#has_base && (effect === 'savepoint' || effect === 'set_mode')) {
        await this.#send(`savepoint ${this.#name}`);
        this.#has_base = true;
      }
    } else {
      level.has_new_mode ||= effect === 'set_mode';
    }
    const changes = changesOf(statement, values, this.#outer.standard_strings);
    const before = level !== undefined && changes.length > 0 ? await this.#scope.valuesBefore(changes) : undefined;
    try {
      const result = await sendAsGiven();
      this.#scope.record(text, changes, before);
      this.#has_new_defaults ||= changes.some(
        (each) => each.kind === 'setting' && each.name.startsWith('default_transaction_'),
      );
      if (effect === 'close_all') this.#has_guard = false;
      return result;
    } catch (error) {
      if (NEEDS_OWN_TRANSACTION.includes(codeOf(error))) {
        this.fail("a statement of the handler cannot run within the inbox's transaction", error);
      }
      if (codeOf(error) === SERIALIZATION_FAILURE && SNAPSHOT_LEVELS.includes(this.#outer.isolation)) {
        // The other code ends the handler's loop of retries.
        if (this.#conflicts.has(text)) {
          throw this.fail(
            "a serialization failure has recurred, because the inbox's transaction keeps its snapshot",
            error,
          );
        }
        this.#conflicts.add(text);
      }
      throw error;
    }
  }

  /** A read that a lock should protect would miss the writes of the lock's last holder, and no error would show that. */
  #checkSnapshot({ head, text }: Statement, is_in_transaction: boolean): void {
    const is_plain_read = /\bselect\b/i.test(text) && /\bfrom\b/i.test(text) && !/\bfor\s+update\b/i.test(text);
    if (is_in_transaction && this.#has_early_lock && is_plain_read) {
      const remedy = 'use read committed or serializable';
      throw this.fail(`at repeatable read, the snapshot of inbox.once is older than the handler's lock: ${remedy}`);
    }
    this.#has_early_lock ||= is_in_transaction ? head[0] === 'lock' : /pg_(?:try_)?advisory_lock/i.test(text);
  }

  #endCommitted(): Promise<void> {
    return this.#scope.endCommitted().catch((error: unknown) => {
      throw this.fail("the inbox cannot end the settings, cursors or tables of the handler's transaction", error);
    });
  }

  /** Throws unless the handler's work may commit. Afterwards the transaction is writable. */
  async finish(): Promise<void> {
    if (this.failure !== undefined) throw this.failure;
    const [open] = this.#levels;
    if (open !== undefined) {
      // A handler that has only read since its BEGIN, as before an early return, loses nothing without a COMMIT.
      if (open.is_late || (await this.#send(FIND_OPEN_WRITES)).rows.length > 0) {
        throw this.fail('the handler has returned without COMMIT or ROLLBACK for its BEGIN');
      }
      await this.#send(`release ${open.savepoint}`);
    }
    if (this.#has_base) await this.#send(`release ${this.#name}`);
  }

  async #translate({ head, text }: Statement, effect: 'begin' | 'commit' | 'rollback'): Promise<QueryResult> {
    const command = (head[0] === 'start' ? 'start' : effect).toUpperCase();
    try {
      const result = await (effect === 'begin'
        ? this.#begin(text, this.#has_bare_statement_in_text && this.#levels.length === 0)
        : this.#end(effect, ENDING.exec(head.join(' '))?.[1] !== undefined));
      return Object.assign(result, { command, rowCount: null, rows: [], fields: [] });
    } catch (error) {
      // The handler and the savepoints would disagree on which transaction is open.
      this.fail(`the handler's ${command} has failed, so its transaction cannot commit`, error);
      throw error;
    }
  }

  async #begin(begin: string, is_late: boolean): Promise<QueryResult> {
    if (this.#scope.has_committed) await this.#endCommitted();
    this.#follows_end = false;
    // Each level has its own name, so its end fails if the handler has destroyed it through an older savepoint.
    this.#savepoints += 1;
    const savepoint = `${this.#name}_${this.#savepoints}`;
    await this.#send(`savepoint ${savepoint}`);
    this.#levels.push({ savepoint, begin, is_late, has_new_mode: false, has_inner_commit: false });
    await this.#scope.begin(savepoint);
    if (this.#has_new_defaults) await this.#applyDefaults(begin);
    // Within a transaction, BEGIN just applies its modes, or refuses them.
    return this.#send(begin);
  }

  /** Within a transaction, BEGIN ignores the session's defaults for the modes that it does not name. */
  async #applyDefaults(begin: string): Promise<void> {
    const [{ isolation, read_only }] = (await this.#send(READ_DEFAULTS)).rows;
    const modes = tokensOf(begin, true).map(({ kind }) => kind);
    const is_stronger = SNAPSHOT_LEVELS.indexOf(isolation) > SNAPSHOT_LEVELS.indexOf(this.#outer.isolation);
    if (is_stronger && !modes.includes('isolation')) {
      throw this.fail(
        `the handler cannot change to ${isolation}: set default_transaction_isolation for the whole pool`,
      );
    }
    if (read_only === 'on' && !modes.includes('write')) await this.#send('set transaction read only');
  }

  async #end(effect: 'commit' | 'rollback', is_chained: boolean): Promise<QueryResult> {
    const level = this.#levels.at(-1);
    if (is_chained && (level === undefined || level.has_new_mode)) {
      throw this.fail('in a handler of inbox.once, AND CHAIN needs a BEGIN that has all modes of the transaction');
    }
    const result = await (level === undefined ? this.#endWithoutBegin(effect) : this.#endLevel(level, effect));
    this.#has_committed ||= effect === 'commit';
    this.#follows_end = level !== undefined;
    this.#has_bare_write = false;
    this.#has_bare_statement_in_text = false;
    return is_chained && level !== undefined ? this.#begin(level.begin, false) : result;
  }

  async #endLevel(
    { savepoint, is_late, has_inner_commit }: Level,
    effect: 'commit' | 'rollback',
  ): Promise<QueryResult> {
    if (effect === 'rollback' && is_late) {
      this.fail('the handler has rolled back a transaction whose BEGIN followed other statements in one query');
    }
    if (this.#scope.has_committed) await this.#endCommitted();
    const result = await this.#send(`${effect === 'rollback' ? `rollback to ${savepoint}; ` : ''}release ${savepoint}`);
    this.#levels.pop();
    const outer = this.#levels.at(-1);
    if (effect === 'rollback') {
      this.#scope.rollBack(savepoint);
      this.#has_doubtful_rollback ||= has_inner_commit;
    } else {
      this.#scope.commit(savepoint, outer === undefined && !this.#had_bare_write);
      if (outer !== undefined) outer.has_inner_commit = true;
    }
    return result;
  }

  #endWithoutBegin(effect: 'commit' | 'rollback'): Promise<QueryResult> {
    // The handler still takes a transaction for open, so that ROLLBACK has ended the wrong one.
    if (this.#has_doubtful_rollback && (effect === 'commit' || !this.#follows_end)) {
      throw this.fail(
        'a ROLLBACK after the COMMIT of an inner transaction has undone the outer one: run it only after an error',
      );
    }
    // A ROLLBACK in a `finally` block follows the COMMIT of its transaction, and has nothing to undo.
    if (effect === 'rollback' && this.#has_committed && !this.#has_bare_write) return this.#send('select');
    const had_base = this.#has_base;
    this.#has_base = false;
    if (effect === 'commit') return this.#send(had_base ? `release ${this.#name}` : 'select');
    this.fail('the handler has rolled its transaction back');
    // The chained transaction catches the handler's later writes, which would otherwise commit one by one.
    return this.#send(`rollback and chain; ${OPEN_GUARD}`);
  }
}
