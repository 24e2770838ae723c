/** The `tx` of an inbox's handler: it takes every form of query that `pg` takes, and sends one statement at a time. */
import type { PoolClient, QueryResult } from 'pg';
import { shared } from '../../common/copies.js';
import { TIMER_MS_MAX } from '../../common/time/timers.js';
import { endOfTurn } from '../../sdk/base/waiting.js';
import { codeOf, ignoreError, internalsOf, lastResult } from '../connections.js';
import { effectOf, NestedTransactions } from './nested_transactions.js';
import { type Statement, splitStatements } from './sql_lexer.js';

/** The codes with which `select 1 / 0` fails: a division by zero, or a transaction that has failed. */
const PROBE_CODES: readonly unknown[] = ['22012', '25P02'];

/** A query of `pg` in the form of an object. */
interface Config {
  readonly text?: unknown;
  readonly name?: string | undefined;
  readonly values?: unknown;
  readonly rows?: number | undefined;
  readonly queryMode?: string | undefined;
  readonly query_timeout?: number;
  readonly callback?: unknown;
}

/** A query that speaks the protocol itself, such as a cursor or a stream. */
interface Submittable extends Config {
  readonly submit: unknown;
  readonly cursor?: Config;
  handleError(error: unknown, connection: unknown): void;
}

/** What the handler's queries need of the inbox's transaction. */
export interface QueryTarget {
  readonly client: PoolClient;
  /** The session's setting `standard_conforming_strings`. */
  readonly standard_strings: boolean;
  /** The transaction's isolation level. */
  readonly isolation: string;
  /** Throws once the transaction has ended. */
  checkOpen(): void;
  /** Throws the error of a query, or the end of the transaction if that has caused it. */
  readonly explain: (error: unknown) => never;
}

/** By connection: the texts of named transaction commands. They are never prepared, so `pg` does not know them. */
const NAMED_COMMANDS = shared('named commands', new WeakMap<PoolClient, Map<string, string>>());

/** The queries of one call of a handler. They run in the order of their calls, whether or not they are awaited. */
export class HandlerQueries {
  /** What the handler gets. Unlike the connection itself, it cannot reach the pool's next user. */
  readonly tx: PoolClient;
  readonly transactions: NestedTransactions;
  readonly #target: QueryTarget;
  #last: Promise<unknown> = Promise.resolve();
  #pending = 0;
  #has_ended = false;

  /** `beforeQuery` may throw to refuse a query. */
  constructor(target: QueryTarget, beforeQuery: () => void) {
    this.#target = target;
    this.transactions = new NestedTransactions(target.isolation, async (text) =>
      lastResult(await this.#send({ text })),
    );
    const query = (given: unknown, values?: unknown, callback?: unknown): unknown => {
      beforeQuery();
      return this.#query(given, values, callback);
    };
    // A handler that released the connection would pass its open transaction to the pool's next user.
    const own = { query, release: ignoreError };
    const ownerOf = (name: string | symbol): object => (Object.hasOwn(own, name) ? own : target.client);
    this.tx = new Proxy(target.client, {
      get: (_, name) => Reflect.get(ownerOf(name), name),
      set: (_, name, value) => Reflect.set(ownerOf(name), name, value),
    });
  }

  /** Whether some query has not ended. */
  get is_busy(): boolean {
    return this.#pending > 0;
  }

  /** Waits for the queries that the handler has not awaited, and for those that their ends cause. */
  async drain(): Promise<void> {
    while (this.is_busy) await this.#last.then(endOfTurn);
  }

  /** Refuses all further queries. */
  end(): void {
    this.#has_ended = true;
  }

  #query(given: unknown, values: unknown, callback: unknown): unknown {
    if (given === null || given === undefined) throw new TypeError('Client was passed a null or undefined query');
    const config: Config = typeof given === 'object' ? given : { text: given };
    if (isSubmittable(config)) return this.#submit(config, values, callback);
    const done = callback || (typeof values === 'function' ? values : config.callback);
    if (done && typeof done !== 'function') throw new TypeError('callback is not a function');
    const all_values = values && typeof values !== 'function' ? values : config.values;
    // As in `pg`, the caller may change its object while the query waits for its turn.
    const copy = withChanges(config, { text: config.text, name: config.name, values: all_values, callback: undefined });
    const must_wait = this.is_busy;
    const result = this.#inTurn(() => this.#run(copy, must_wait));
    if (typeof done !== 'function') return result;
    // As in `pg`, an error that the callback throws is uncaught.
    result.then(
      (value) => queueMicrotask(() => done(null, value)),
      (error: unknown) => queueMicrotask(() => done(error)),
    );
    return undefined;
  }

  /** Like `pg`, this starts a query at once if it can, so the caller may then reuse its values or close its cursor. */
  #inTurn<Result>(run: () => Promise<Result>): Promise<Result> {
    if (this.#has_ended) {
      return Promise.reject(this.transactions.fail('a handler of inbox.once has used tx after its end'));
    }
    this.#pending += 1;
    const ended = (this.#pending === 1 ? run() : this.#last.then(run)).finally(() => {
      this.#pending -= 1;
    });
    this.#last = ended.catch(ignoreError);
    // A promise of its own lets Node.js report a failure that the handler ignores.
    return ended.then();
  }

  /** Such a query cannot be translated, so it must leave the transaction alone. */
  #submit(query: Submittable, values: unknown, callback: unknown): Submittable {
    const { client } = this.#target;
    const submit = async (): Promise<void> => {
      this.#target.checkOpen();
      const statements = this.#split(this.#textOf(query.cursor ?? query) ?? '');
      if (statements.some((statement) => effectOf(statement) !== 'none')) {
        throw this.transactions.fail('in a handler of inbox.once, pass a transaction command as a text or a config');
      }
      this.transactions.startText();
      await this.transactions.run({ text: '', head: [] }, () => {
        Reflect.apply(client.query, client, [query, values, callback]);
        // `pg` starts this empty query when the other has ended, and has reported its own errors.
        return this.#send({ text: '', query_timeout: TIMER_MS_MAX }).catch(ignoreError) as Promise<QueryResult>;
      });
    };
    this.#inTurn(submit).catch((error: unknown) => {
      const done = typeof values === 'function' ? values : callback;
      if (done && !query.callback) Object.assign(query, { callback: done });
      process.nextTick(() => query.handleError(error, internalsOf(client).connection));
    });
    return query;
  }

  async #run(config: Config, has_waited: boolean): Promise<QueryResult | QueryResult[]> {
    const text = this.#textOf(config) ?? '';
    const statements = this.#split(text);
    const has_values = Array.isArray(config.values) && config.values.length > 0;
    const is_prepared = has_values || Boolean(config.name || config.rows) || config.queryMode === 'extended';
    this.transactions.startText(has_waited);
    if (statements.length > 1 && !is_prepared) return this.#runEach(config, text, statements);
    // PostgreSQL refuses a prepared query that has several statements.
    const [statement = { text, head: [] }] = statements.length === 1 ? statements : [];
    if (['begin', 'commit', 'rollback'].includes(effectOf(statement))) {
      if (has_values) throw this.transactions.fail('a transaction command takes no values');
      if (config.name) this.#namedCommands().set(config.name, text);
    }
    return this.transactions.run(statement, () => this.#sendOne(config, text), config.values);
  }

  /** Runs the statements of one text, and stops at the first error, as PostgreSQL does. */
  async #runEach(config: Config, whole: string, statements: readonly Statement[]): Promise<QueryResult[]> {
    const { standard_strings } = this.#target;
    const results: QueryResult[] = [];
    try {
      for (const statement of statements) {
        const { text } = statement;
        // PostgreSQL would have read the whole text under the earlier setting.
        if (standard_strings !== this.#target.standard_strings && text.includes('\\')) {
          throw this.transactions.fail('the handler must set standard_conforming_strings in a query of its own');
        }
        results.push(await this.transactions.run(statement, () => this.#sendOne(withChanges(config, { text }), text)));
      }
      return results;
    } catch (error) {
      const has_moved = statements.slice(0, results.length).some((statement) => effectOf(statement) !== 'none');
      // PostgreSQL runs nothing of a text with a syntax error, and all of one whose caller has stopped waiting.
      if (codeOf(error) === undefined || (has_moved && !(await this.#isWellFormed(whole)))) {
        this.transactions.fail('a query of the handler has failed after a part of its statements', error);
      }
      throw error;
    }
  }

  /** Lets PostgreSQL parse a text. The statement before it always fails, so nothing of it runs. */
  #isWellFormed(text: string): Promise<boolean> {
    return this.#send({ text: `select 1 / 0; ${text}` }).then(
      () => false,
      (error: unknown) => PROBE_CODES.includes(codeOf(error)),
    );
  }

  /** If a semicolon could hide a second statement, the extended protocol makes PostgreSQL check that there is none. */
  #sendOne(config: Config, text: string): Promise<QueryResult> {
    const may_hide = text.trimEnd().slice(0, -1).includes(';');
    return this.#send(may_hide ? withChanges(config, { queryMode: 'extended' }) : config);
  }

  async #send(config: Config): Promise<QueryResult> {
    const { client } = this.#target;
    this.#target.checkOpen();
    const result: QueryResult = await Reflect.apply(client.query, client, [config]).catch(this.#target.explain);
    this.#target.checkOpen();
    return result;
  }

  /** A text that cannot be split goes to PostgreSQL as it is, which reports its syntax error. */
  #split(text: string): Statement[] {
    return splitStatements(text, this.#target.standard_strings) ?? [];
  }

  /** A query may consist of just the name under which an earlier one was prepared. */
  #textOf({ text, name }: Config): string | undefined {
    if (name === undefined || (typeof text === 'string' && text !== '')) return typeof text === 'string' ? text : '';
    return internalsOf(this.#target.client).connection?.parsedStatements?.[name] ?? this.#namedCommands().get(name);
  }

  #namedCommands(): Map<string, string> {
    const texts = NAMED_COMMANDS.get(this.#target.client) ?? new Map<string, string>();
    NAMED_COMMANDS.set(this.#target.client, texts);
    return texts;
  }
}

function isSubmittable(config: Config): config is Submittable {
  return 'submit' in config && typeof config.submit === 'function';
}

/** A spread would lose the getters of a class, as which template tags provide their text. */
function withChanges(config: Config, changes: Config): Config {
  const properties = { ...Object.getOwnPropertyDescriptors(config), ...Object.getOwnPropertyDescriptors(changes) };
  return Object.create(Object.getPrototypeOf(config), properties);
}
