/** Ends the local settings of a handler's transaction at its COMMIT. The release of a savepoint would keep them. */
import type { QueryResult } from 'pg';
import { literalOf } from './connections.js';
import { type Statement, tokensOf } from './sql_lexer.js';

/** The settings for which SET and RESET have a syntax of their own. */
const SPECIAL_NAMES: readonly (readonly [syntax: RegExp, name: string])[] = [
  [/^time zone\b/, 'timezone'],
  [/^schema '/, 'search_path'],
  [/^(?:session )?authorization\b/, 'session_authorization'],
];
const SET = /^(?:set|reset) (?:(local) |session )?((\S+(?: \. \S+)*).*)/s;
const TRUE = /^(?:t|true|on|yes|1)$/i;

/** A setting that a statement changes. */
export interface Assignment {
  readonly name: string;
  readonly is_local: boolean;
}

/** Finds the settings that a statement changes with SET, RESET or `set_config`. It cannot see those of a function. */
export function assignmentsOf({ head, text }: Statement, values: unknown, standard_strings: boolean): Assignment[] {
  const is_set = head[0] === 'set' || head[0] === 'reset';
  if (!is_set && !/set_config/i.test(text)) return [];
  const tokens = tokensOf(text, standard_strings).map((token) => token.toLowerCase());
  if (is_set) {
    const [, local, rest = '', written = ''] = SET.exec(tokens.join(' ')) ?? [];
    const name = SPECIAL_NAMES.find(([syntax]) => syntax.test(rest))?.[1] ?? written.replace(/[" ]/g, '');
    return [{ name, is_local: local !== undefined }];
  }
  const constantOf = ([token = '', next]: readonly string[] = []): string | undefined => {
    if (next !== undefined && next !== ':') return undefined;
    const value = /^\$\d+$/.test(token) && Array.isArray(values) ? values[Number(token.slice(1)) - 1] : undefined;
    return value === undefined ? /^'(.*)'$|^(true)$/.exec(token)?.slice(1).join('') : String(value).toLowerCase();
  };
  return tokens.flatMap((token, at) => {
    if (token !== 'set_config' || tokens[at + 1] !== '(') return [];
    const [name, , is_local] = argumentsAt(tokens, at + 2).map(constantOf);
    return name === undefined ? [] : [{ name, is_local: TRUE.test(is_local ?? '') }];
  });
}

/** Returns the tokens of each argument of a call. `from` is the place after its opening parenthesis. */
function argumentsAt(tokens: readonly string[], from: number): string[][] {
  const all: string[][] = [[]];
  for (let [at, depth] = [from, 0]; at < tokens.length; at += 1) {
    const token = tokens[at] ?? '';
    if (token === '(' || token === '[') depth += 1;
    if (token === ')' || token === ']') depth -= 1;
    if (depth < 0) break;
    if (token === ',' && depth === 0) all.push([]);
    else all.at(-1)?.push(token);
  }
  return all;
}

/** The local settings of one call of a handler. A value is null if its custom setting does not exist yet. */
export class LocalSettings {
  readonly #send: (text: string) => Promise<QueryResult>;
  /** The values from before the open transaction has changed them. */
  readonly #before = new Map<string, string | null>();
  /** The settings that a COMMIT has ended, with their last values before and after it. */
  readonly #ended = new Map<string, { inside: string | null; outside: string | null }>();

  constructor(send: (text: string) => Promise<QueryResult>) {
    this.#send = send;
  }

  /** Call this before a statement of a transaction makes these assignments. */
  async note(assignments: readonly Assignment[]): Promise<void> {
    for (const { name, is_local } of assignments) {
      if (!is_local) this.#before.delete(name);
      else if (!this.#before.has(name)) this.#before.set(name, await this.#read(name));
    }
  }

  /** Call this after the end of a transaction. After a rollback, PostgreSQL has restored the values already. */
  async end(is_committed: boolean): Promise<void> {
    // A later setting may have needed the rights of a role that was set before it.
    const latest_first = is_committed ? [...this.#before].reverse() : [];
    this.#before.clear();
    const ended = [];
    for (const [name, before] of latest_first) {
      const inside = await this.#read(name);
      if (inside !== before) ended.unshift({ name, inside, outside: await this.#write(name, before) });
    }
    for (const { name, ...values } of ended) {
      this.#ended.delete(name);
      this.#ended.set(name, values);
    }
  }

  /** Brings the ended settings back for the deferred triggers of their transactions, which run at the inbox's commit. */
  async resume(): Promise<void> {
    for (const [name, { inside, outside }] of this.#ended) {
      if ((await this.#read(name)) === outside) await this.#write(name, inside);
    }
  }

  async #read(name: string): Promise<string | null> {
    return (await this.#send(`select current_setting(${literalOf(name)}, true) as value`)).rows[0].value;
  }

  async #write(name: string, value: string | null): Promise<string> {
    return (await this.#send(`select set_config(${literalOf(name)}, ${literalOf(value)}, true) as value`)).rows[0]
      .value;
  }
}
