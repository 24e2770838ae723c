/**
 * Ends what a handler's COMMIT would end on a plain connection, and what the release of its savepoint keeps: local
 * settings, cursors, temporary tables and deferred triggers. docs/internals/outbox.md explains when that happens.
 */
import type { PoolClient, QueryResult } from 'pg';
import { literalOf } from './connections.js';
import { ALL, type Change } from './scoped_changes.js';

/** A weaker `synchronous_commit` is undone at the inbox's commit, and a savepoint ends the transaction's modes itself. */
const NEVER_RESTORED = /^(?:synchronous_commit|seed|transaction_(?:isolation|read_only|deferrable))$/;
/** RESET ALL leaves these alone. */
const IDENTITIES: readonly string[] = ['role', 'session_authorization'];
/** Finds out whether the application has deferrable triggers, and lists the constraints that start as immediate. */
const FIND_DEFERRABLE = `select
  exists (select from pg_trigger where tgdeferrable and not tgisinternal and tgname <> 'wake_relay')::text as has_triggers,
  (select string_agg(name, ', ') from (
    select format('%s.%I', connamespace::regnamespace, conname) as name from pg_constraint
    where condeferrable and has_schema_privilege(connamespace, 'usage') and not pg_is_other_temp_schema(connamespace)
    group by connamespace, conname having not bool_or(condeferred)) found) as immediate`;

/** By connection: the tables with ON COMMIT DELETE ROWS that handlers have created. */
const EMPTIED_TABLES = new WeakMap<PoolClient, Set<string>>();

/** A change that has not been rolled back, or a savepoint. */
interface Entry {
  readonly kind: Change['kind'];
  readonly name: string;
  /** The statement that ends the change. Without one, the change outlasts its transaction. */
  readonly undo?: string | undefined;
}

/** What the transactions of one call of a handler have changed. */
export class TransactionScope {
  readonly #send: (text: string) => Promise<QueryResult>;
  readonly #client: PoolClient;
  /** Oldest first. The name of a SET CONSTRAINTS is its text. */
  #entries: Entry[] = [];
  /** The transaction that has committed since the last statement. */
  #committed: { readonly entries: readonly Entry[]; readonly has_all_writes: boolean } | undefined;

  /** `send` runs a text of ours, and resolves to the result of its last statement. */
  constructor(client: PoolClient, send: (text: string) => Promise<QueryResult>) {
    this.#client = client;
    this.#send = send;
  }

  /** Whether `endCommitted` must run before the handler's next statement. */
  get has_committed(): boolean {
    return this.#committed !== undefined;
  }

  get #emptied_tables(): Set<string> {
    const tables = EMPTIED_TABLES.get(this.#client) ?? new Set();
    EMPTIED_TABLES.set(this.#client, tables);
    return tables;
  }

  /** Notes the savepoint of a transaction that begins. */
  async begin(savepoint: string): Promise<void> {
    this.#entries.push({ kind: 'savepoint', name: savepoint });
    for (const name of this.#emptied_tables) {
      const table = temporaryTable(name);
      const find = `select where has_table_privilege(to_regclass(${literalOf(table)}), 'select')`;
      if ((await this.#send(find)).rows.length === 0) this.#emptied_tables.delete(name);
      // The rows that a table has already belong to the surrounding transaction, which may still need them.
      else if ((await this.#send(`select from ${table} limit 1`)).rows.length === 0) {
        this.#entries.push({ kind: 'table', name, undo: truncation(name) });
      }
    }
  }

  /** Forgets the changes since a savepoint. */
  rollBack(savepoint: string): void {
    this.#entries.length = this.#placeOf(savepoint) + 1;
  }

  /** Notes a commit. `has_all_writes` says that no surrounding transaction can have deferred triggers of its own. */
  commit(savepoint: string, has_all_writes: boolean): void {
    const entries = this.#entries.splice(this.#placeOf(savepoint));
    this.#committed = { entries, has_all_writes };
    this.#entries.push(...entries.filter(({ kind, undo }) => !undo && kind !== 'savepoint' && kind !== 'constraints'));
  }

  /** Reads the values of the settings that a statement is about to change locally. */
  async valuesBefore(changes: readonly Change[]): Promise<Map<string, unknown>> {
    const names = changes.flatMap((each) => (each.kind === 'setting' && each.is_local ? [each.name] : []));
    if (names.length === 0) return new Map();
    const columns = names.map((name, at) => `current_setting(${literalOf(name)}, true) as "${at}"`);
    const [row] = (await this.#send(`select ${columns.join()}`)).rows;
    return new Map(names.map((name, at) => [name, row[at]]));
  }

  /** Notes the changes of a statement that has succeeded. */
  record(text: string, changes: readonly Change[], before: ReadonlyMap<string, unknown> | undefined): void {
    for (const change of changes) {
      if (change.kind === 'constraints') {
        this.#entries.push({ kind: change.kind, name: text });
      } else if (change.kind === 'rollback') {
        this.rollBack(change.name);
      } else if (change.kind === 'release') {
        const place = this.#placeOf(change.name);
        this.#entries = this.#entries.filter(({ kind }, at) => at < place || kind !== 'savepoint');
      } else if (change.kind === 'table') {
        this.#recordTable(change.name, change.on_commit);
      } else if (!('is_local' in change && change.is_local)) {
        this.#entries.push(change);
      } else if (change.kind === 'cursor') {
        this.#entries.push({ ...change, undo: `close ${quoted(change.name)}` });
      } else if (!NEVER_RESTORED.test(change.name)) {
        const undo = `select set_config(${literalOf(change.name)}, ${literalOf(before?.get(change.name))}, true)`;
        this.#entries.push({ ...change, undo });
      }
    }
  }

  /** Runs the deferred triggers of the transaction that has committed, and then ends its changes, newest first. */
  async endCommitted(): Promise<void> {
    const { entries = [], has_all_writes = false } = this.#committed ?? {};
    this.#committed = undefined;
    const ending = entries.filter(
      (entry, at) => entry.undo && !entries.slice(at + 1).some((later) => replaces(later, entry)),
    );
    const statements = ending.map(({ undo }) => undo).reverse();
    const has_modes = entries.some(({ kind }) => kind === 'constraints');
    const affects_triggers = ending.some(({ kind, name }) => kind !== 'cursor' && !name.endsWith('_timeout'));
    if (has_all_writes || has_modes || affects_triggers) {
      const [{ has_triggers, immediate }] = (await this.#send(FIND_DEFERRABLE)).rows;
      // PostgreSQL cannot drop or truncate a table for which a check is pending.
      if (has_triggers === 'true' || has_modes || ending.some(({ kind }) => kind === 'table')) {
        if (!(await this.#runDeferred())) return;
        // No statement returns to the initial modes.
        statements.unshift('set constraints all deferred', immediate && `set constraints ${immediate} immediate`);
        statements.push(...this.#entries.filter(({ kind }) => kind === 'constraints').map(({ name }) => name));
      }
    }
    // The line feed ends a comment of the handler.
    if (statements.length > 0) await this.#send(statements.join('\n;'));
  }

  /** Resolves to false if a check fails. It stays pending, because the handler's later writes may satisfy it. */
  async #runDeferred(): Promise<boolean> {
    try {
      await this.#send('savepoint phxqueue_checks; set constraints all immediate; release phxqueue_checks');
      return true;
    } catch {
      await this.#send('rollback to phxqueue_checks; release phxqueue_checks');
      return false;
    }
  }

  #recordTable(name: string, on_commit: string | undefined): void {
    const tables = this.#emptied_tables;
    if (on_commit !== 'delete') {
      tables.delete(name);
      this.#entries.push({
        kind: 'table',
        name,
        undo: on_commit && `drop table if exists ${temporaryTable(name)} cascade`,
      });
    } else if (!tables.has(name)) {
      tables.add(name);
      this.#entries.push({ kind: 'table', name, undo: truncation(name) });
    }
  }

  #placeOf(savepoint: string): number {
    return this.#entries.findLastIndex(({ kind, name }) => kind === 'savepoint' && name === savepoint);
  }
}

/** Whether a later change outlasts the transaction, so that an earlier one must not be undone. */
function replaces(later: Entry, { kind, name }: Entry): boolean {
  if (later.undo !== undefined || later.kind !== kind) return false;
  return later.name === name || (later.name === ALL && !(kind === 'setting' && IDENTITIES.includes(name)));
}

function truncation(name: string): string {
  const table = temporaryTable(name);
  return `do ${literalOf(`begin if to_regclass(${literalOf(table)}) is not null then truncate ${table} cascade; end if; end`)}`;
}

function temporaryTable(name: string): string {
  return `pg_temp.${quoted(name)}`;
}

function quoted(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}
