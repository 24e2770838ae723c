/** Runs the transactions that a handler opens as savepoints in the transaction of the inbox. */
import { randomBytes } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import type { QueryResult } from 'pg';
import { PhxQueueError, warnOnce } from '../../sdk/base/errors.js';
import { codeOf } from '../connections.js';
import { SERIALIZATION_FAILURE } from '../database.js';
import type { Statement } from './sql_lexer.js';

/**
 * PostgreSQL runs the query of a cursor WITH HOLD at the commit, and this one fails. While the cursor is open, no
 * statement can therefore commit the transaction, by whatever way it reaches the server.
 */
export const OPEN_GUARD = `declare phxqueue_guard cursor with hold for
  select current_setting('only the inbox may commit its transaction')`;

/** The codes for a statement that PostgreSQL refuses within a transaction, such as VACUUM or a procedure's COMMIT. */
const NEEDS_OWN_TRANSACTION: readonly unknown[] = ['25001', '2D000'];
/** Finds a row if an open savepoint has written or locked a row, for which it gets a transaction id of its own. */
const FIND_OPEN_WRITES = "select from pg_locks where pid = pg_backend_pid() and locktype = 'transactionid' offset 1";
/** The isolation levels at which a transaction keeps its first snapshot, weakest first. */
const SNAPSHOT_LEVELS: readonly string[] = ['repeatable read', 'serializable'];
/** A statement with these words may change the session's isolation level. */
const NAMES_DEFAULT_LEVEL = /default_transaction_isolation|session\s+characteristics/i;
const KEPT_SETTING =
  "in a handler of inbox.once, SET LOCAL outlasts the handler's COMMIT and applies to its later statements: " +
  'if you want that, set it before the BEGIN; otherwise use SET, and restore the earlier value before the COMMIT';
const OVERLAP =
  'a handler of inbox.once has begun a transaction on tx while a query of another was running: ' +
  'await each transaction before the next, or the ROLLBACK of one can undo the writes that the other has committed';
const IGNORED_LEVEL =
  "a BEGIN in a handler of inbox.once keeps the isolation level of the inbox's transaction, " +
  "although the handler has raised the session's: set default_transaction_isolation for the whole pool";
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

/** `synchronous_commit` affects no statement, and the inbox undoes a weaker value before it commits. */
function setsLocally({ head: [first, second, name] }: Statement): boolean {
  return first === 'set' && second === 'local' && name !== 'synchronous_commit';
}

/** A transaction that the handler has begun. */
interface Level {
  readonly savepoint: string;
  /** The handler's BEGIN, with its modes. */
  readonly begin: string;
  /** Whether it follows other statements of its text, which PostgreSQL would make a part of it. */
  readonly is_late: boolean;
  /** Whether a committed SET LOCAL was in effect at its BEGIN, and so is after its ROLLBACK. */
  readonly had_kept_setting: boolean;
  has_new_mode: boolean;
  has_local_setting: boolean;
  /** Whether a transaction within it has committed. */
  has_inner_commit: boolean;
}

/** The transactions of one call of a handler. Its owner runs one statement at a time. */
export class NestedTransactions {
  /** Why the attempt must not commit. The handler's queries still run, so that it can throw an error of its own. */
  failure: PhxQueueError | undefined;
  readonly #send: (text: string) => Promise<QueryResult>;
  readonly #isolation: string;
  readonly #levels: Level[] = [];
  /** No savepoint of the handler can have this name. */
  readonly #name = `phxqueue_${randomBytes(8).toString('hex')}`;
  #savepoints = 0;
  /** Whether a savepoint surrounds the handler's savepoints and modes outside its transactions. Its release ends them. */
  #has_base = false;
  #has_guard = true;
  #has_committed = false;
  /** Whether a statement of the current text has run outside the handler's transactions. */
  #has_bare_statement_in_text = false;
  /** Whether a ROLLBACK has ended a transaction, but may have been the `finally` block of one within it. */
  #has_doubtful_rollback = false;
  /** Whether the last statement has ended a transaction. */
  #follows_end = false;
  /** Whether a SET LOCAL is in effect although its transaction has committed. */
  #has_kept_setting = false;
  #may_have_new_default = false;
  /** Whether the current text has waited for another query, and finds a transaction open that may be another caller's. */
  #may_overlap = false;
  /** The text and the values of the last statement that has had a serialization failure. */
  #last_conflict: unknown[] | undefined;

  /** `isolation` is the level of the inbox's transaction. `send` runs a text of ours, and resolves to its last result. */
  constructor(isolation: string, send: (text: string) => Promise<QueryResult>) {
    this.#isolation = isolation;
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

  /** Notes that the next statement is the first of its text. `has_waited` means that another query was running at its call. */
  startText(has_waited = false): void {
    this.#may_overlap = has_waited && this.#levels.length > 0;
    this.#has_bare_statement_in_text = false;
  }

  /** Runs a statement. `sendAsGiven` sends it with the handler's `values` and options. */
  async run(statement: Statement, sendAsGiven: () => Promise<QueryResult>, values?: unknown): Promise<QueryResult> {
    const effect = effectOf(statement);
    if (effect === 'unsupported') {
      throw this.fail(`a handler of inbox.once cannot run this form of ${statement.head[0]?.toUpperCase()}`);
    }
    if (effect === 'begin' || effect === 'commit' || effect === 'rollback') return this.#translate(statement, effect);
    if (this.#has_kept_setting) warnOnce('SET LOCAL in the inbox', KEPT_SETTING);
    this.#follows_end = false;
    this.#may_have_new_default ||= NAMES_DEFAULT_LEVEL.test(statement.text);
    const level = this.#levels.at(-1);
    if (level === undefined) {
      this.#has_bare_statement_in_text = true;
      if (!this.#has_base && (effect === 'savepoint' || effect === 'set_mode')) {
        await this.#send(`savepoint ${this.#name}`);
        this.#has_base = true;
      }
    } else {
      level.has_new_mode ||= effect === 'set_mode';
      level.has_local_setting ||= effect !== 'set_mode' && setsLocally(statement);
    }
    try {
      const result = await sendAsGiven();
      if (effect === 'close_all') this.#has_guard = false;
      return result;
    } catch (error) {
      if (NEEDS_OWN_TRANSACTION.includes(codeOf(error))) {
        this.fail("a statement of the handler cannot run within the inbox's transaction", error);
      }
      if (codeOf(error) === SERIALIZATION_FAILURE) this.#checkConflict([statement.text, values].flat(), error);
      throw error;
    }
  }

  /** A retry cannot succeed with the same snapshot. An error with another code ends the handler's loop. */
  #checkConflict(query: unknown[], error: unknown): void {
    if (SNAPSHOT_LEVELS.includes(this.#isolation) && isDeepStrictEqual(query, this.#last_conflict)) {
      throw this.fail(
        "a serialization failure has recurred, because the inbox's transaction keeps its snapshot",
        error,
      );
    }
    this.#last_conflict = query;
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
    // Statements do not show their caller, so a refusal would also hit transactions that do not harm each other.
    if (effect === 'begin' && this.#may_overlap) warnOnce('overlap in the inbox', OVERLAP);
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
    this.#follows_end = false;
    // Each level has its own name, so its end fails if the handler has destroyed it through an older savepoint.
    this.#savepoints += 1;
    const savepoint = `${this.#name}_${this.#savepoints}`;
    await this.#send(`savepoint ${savepoint}`);
    this.#levels.push({
      savepoint,
      begin,
      is_late,
      had_kept_setting: this.#has_kept_setting,
      has_new_mode: false,
      has_local_setting: false,
      has_inner_commit: false,
    });
    if (this.#may_have_new_default && !/\bisolation\b/i.test(begin)) await this.#checkDefaultLevel();
    // Within a transaction, BEGIN just applies its modes, or refuses them.
    return this.#send(begin);
  }

  /** Within a transaction, BEGIN silently ignores the session's isolation level. Not every handler depends on it. */
  async #checkDefaultLevel(): Promise<void> {
    const [{ level }] = (await this.#send("select current_setting('default_transaction_isolation') as level")).rows;
    if (SNAPSHOT_LEVELS.indexOf(level) > SNAPSHOT_LEVELS.indexOf(this.#isolation)) {
      warnOnce('isolation level in the inbox', IGNORED_LEVEL);
    }
  }

  async #end(effect: 'commit' | 'rollback', is_chained: boolean): Promise<QueryResult> {
    const level = this.#levels.at(-1);
    if (is_chained && (level === undefined || level.has_new_mode)) {
      throw this.fail('in a handler of inbox.once, AND CHAIN needs a BEGIN that has all modes of the transaction');
    }
    const result = await (level === undefined ? this.#endWithoutBegin(effect) : this.#endLevel(level, effect));
    this.#has_committed ||= effect === 'commit';
    this.#follows_end = level !== undefined;
    this.#has_bare_statement_in_text = false;
    return is_chained && level !== undefined ? this.#begin(level.begin, false) : result;
  }

  async #endLevel(level: Level, effect: 'commit' | 'rollback'): Promise<QueryResult> {
    const { savepoint, is_late } = level;
    if (effect === 'rollback' && is_late) {
      this.fail('the handler has rolled back a transaction whose BEGIN followed other statements in one query');
    }
    const result = await this.#send(`${effect === 'rollback' ? `rollback to ${savepoint}; ` : ''}release ${savepoint}`);
    this.#levels.pop();
    const outer = this.#levels.at(-1);
    if (effect === 'rollback') {
      this.#has_kept_setting = level.had_kept_setting;
      this.#has_doubtful_rollback ||= level.has_inner_commit;
    } else {
      this.#has_kept_setting ||= level.has_local_setting;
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
    if (effect === 'rollback' && this.#has_committed) return this.#send('select');
    const had_base = this.#has_base;
    this.#has_base = false;
    if (effect === 'commit') return this.#send(had_base ? `release ${this.#name}` : 'select');
    this.fail('the handler has rolled its transaction back');
    // The chained transaction catches the handler's later writes, which would otherwise commit one by one.
    return this.#send(`rollback and chain; ${OPEN_GUARD}`);
  }
}
