/** Finds the changes of a statement that PostgreSQL ends at a commit, but not at the release of a savepoint. */
import { type Statement, type Token, tokensOf } from './sql_lexer.js';

/** As a name: all settings, or all cursors. */
export const ALL = '*';

/** A change that is not local outlasts the transaction, and replaces earlier ones of its name. */
export type Change =
  | { readonly kind: 'setting' | 'cursor'; readonly name: string; readonly is_local: boolean }
  | { readonly kind: 'table'; readonly name: string; readonly on_commit: string | undefined }
  | { readonly kind: 'savepoint' | 'release' | 'rollback'; readonly name: string }
  | { readonly kind: 'constraints' };

/** The first words of the statements that may make a change without calling `set_config`. */
const COMMANDS = /^(?:set|reset|create|declare|close|do|savepoint|release|rollback)$/;
/** The forms of SET and RESET that do not spell the names of their settings. */
const ALIASES: readonly (readonly [form: RegExp, names: string[]])[] = [
  [/^all$/, [ALL]],
  [/^time zone/, ['timezone']],
  [/^schema '/, ['search_path']],
  [/^names(?: '| default|$)/, ['client_encoding']],
  [/^xml option/, ['xmloption']],
  [/^(?:session )?authorization(?! \.)/, ['role', 'session_authorization']],
  [/^(?:session )?characteristics as/, ['default_transaction_isolation']],
  [/^transaction(?! \.)/, []],
];
const CREATE_TABLE = /^create (?:global |local )?(temp |temporary )?table (if not exists )?(pg_temp \. )?/;
/** In PL/pgSQL, a statement may follow each of these. */
const BEFORE_STATEMENT: readonly string[] = [';', 'begin', 'then', 'else', 'loop'];

/** Returns the changes that the text of a statement shows. It cannot show those of the functions that it calls. */
export function changesOf({ head, text }: Statement, values: unknown, standard_strings: boolean): Change[] {
  if (!COMMANDS.test(head[0] ?? '') && !/set_config/i.test(text)) return [];
  const tokens = tokensOf(text, standard_strings);
  if (head[0] !== 'do') return [...changesOfCommand(tokens), ...callsOfSetConfig(tokens, values)];
  const body = tokens.flatMap(({ kind, value }) => (kind === "'" ? tokensOf(value, standard_strings) : []));
  const commands = splitAt(body, ({ kind }) => BEFORE_STATEMENT.includes(kind)).flatMap(changesOfCommand);
  // The undoing of these two is harmless if the block has skipped their statements.
  return [...commands.filter(({ kind }) => kind === 'setting' || kind === 'table'), ...callsOfSetConfig(body, [])];
}

function changesOfCommand(tokens: readonly Token[]): Change[] {
  const [command, second] = tokens;
  const line = lineOf(tokens);
  const last = tokens.at(-1)?.value ?? '';
  switch (command?.kind) {
    case 'savepoint':
    case 'release':
    case 'rollback':
      return [{ kind: command.kind, name: last }];
    case 'declare':
      return [{ kind: 'cursor', name: second?.value ?? '', is_local: !line.includes(' cursor with hold ') }];
    case 'close':
      return [{ kind: 'cursor', name: second?.kind === 'all' ? ALL : last, is_local: false }];
    case 'set':
    case 'reset': {
      if (second?.kind === 'constraints') return [{ kind: 'constraints' }];
      const has_scope = /^set (?:local|session) (?!\.)/.test(line);
      const is_local = has_scope && second?.kind === 'local';
      return namesOfSettings(tokens.slice(has_scope ? 2 : 1)).map((name) => ({ kind: 'setting', name, is_local }));
    }
    default: {
      const [start, temporary, if_missing, schema] = CREATE_TABLE.exec(line) ?? [];
      const on_commit = / on commit (drop|delete)/.exec(line)?.[1];
      if (start === undefined || !(temporary || schema) || (if_missing && on_commit === undefined)) return [];
      return [{ kind: 'table', name: tokens[start.split(' ').length - 1]?.value ?? '', on_commit }];
    }
  }
}

/** Reads the name that follows SET or RESET. */
function namesOfSettings(tokens: readonly Token[]): string[] {
  const line = lineOf(tokens);
  const alias = ALIASES.find(([form]) => form.test(line));
  if (alias !== undefined) return alias[1];
  let name = tokens[0]?.value ?? '';
  for (let at = 1; tokens[at]?.kind === '.'; at += 2) name += `.${tokens[at + 1]?.value}`;
  return [name.toLowerCase()];
}

function callsOfSetConfig(tokens: readonly Token[], values: unknown): Change[] {
  return tokens.flatMap(({ value }, at): Change[] => {
    if (value !== 'set_config' || tokens[at + 1]?.kind !== '(') return [];
    const [name, , scope] = argumentsOf(tokens.slice(at + 2)).map((each) => constantOf(each, values));
    if (scope === undefined) return [];
    const is_local = /^(?:[ty1]|on)/i.test(scope);
    // A name that the statement computes may be one of those that decide where a write goes.
    const names = name === undefined ? (is_local ? ['role', 'search_path'] : []) : [name.toLowerCase()];
    return names.map((each) => ({ kind: 'setting', name: each, is_local }));
  });
}

/** Splits the tokens after an opening parenthesis at the commas of that list. */
function argumentsOf(tokens: readonly Token[]): Token[][] {
  let depth = 0;
  return splitAt(tokens, ({ kind }) => {
    if (kind === '(' || kind === '[') depth += 1;
    if (kind === ')' || kind === ']') depth -= 1;
    return depth < 0 || (depth === 0 && kind === ',');
  });
}

/** The value of a literal or a parameter, which may have a cast. It is undefined for any other expression. */
function constantOf(tokens: readonly Token[], values: unknown): string | undefined {
  const [, literal, digits] = /^(?:('|true|false)|\$((?: \d)+))(?: : : \w+)?$/.exec(lineOf(tokens)) ?? [];
  if (literal !== undefined) return tokens[0]?.value;
  if (digits === undefined || !Array.isArray(values)) return undefined;
  return String(values[Number(digits.replaceAll(' ', '')) - 1]);
}

function splitAt(tokens: readonly Token[], isSeparator: (token: Token) => boolean): Token[][] {
  const parts: Token[][] = [[]];
  for (const token of tokens) {
    if (isSeparator(token)) parts.push([]);
    else parts.at(-1)?.push(token);
  }
  return parts;
}

function lineOf(tokens: readonly Token[]): string {
  return tokens.map(({ kind }) => kind).join(' ');
}
