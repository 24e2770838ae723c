/** Splits a text into statements, by the rules of "Lexical Structure" in PostgreSQL's manual. */

/** The number of leading tokens that a statement keeps. They suffice to recognise any transaction command. */
const HEAD_TOKENS_MAX = 6;

const SPACE_OR_LINE_COMMENT = /[ \t\n\r\f\v]+|--[^\n\r]*/y;
const WORD = /[A-Za-z_\x80-\uffff][\w$\x80-\uffff]*/y;
const DOLLAR_TAG = /\$(?:[A-Za-z_\x80-\uffff][\w\x80-\uffff]*)?\$/y;
const STRING_START = /(?:[EeBbXxNn]|[Uu]&)?'/y;
const COMMENT_MARK = /\/\*|\*\//g;
const ROUTINE = /^create (?:or replace )?(?:function|procedure) /;

/** One statement of a text. */
export interface Statement {
  /** The statement with its comments, and without the semicolon that ends it. */
  readonly text: string;
  /** Its first tokens. A word is in lower case, a string is `'`, and a quoted name is `"`. */
  readonly head: readonly string[];
}

/** A token, and the offset after it. White space and comments have an empty token. */
type Scanned = readonly [token: string, end: number];

/**
 * Returns the statements that are not empty, or undefined if a string, a quoted name or a comment has no end.
 * `standard_strings` is the session's setting `standard_conforming_strings`.
 */
export function splitStatements(text: string, standard_strings: boolean): Statement[] | undefined {
  const statements: Statement[] = [];
  let head: string[] = [];
  let start = 0;
  let previous = '';
  // The actions of CREATE RULE are statements in parentheses, and a routine may have some between BEGIN ATOMIC and END.
  let parentheses = 0;
  let is_in_body = false;
  let may_end_body = false;
  for (let at = 0; at < text.length; ) {
    const [token, end] = scan(text, at, standard_strings);
    if (end < 0) return undefined;
    at = end;
    if (token === '') continue;
    if (token === ';' && parentheses <= 0 && !is_in_body) {
      if (head.length > 0) statements.push({ text: text.slice(start, at - 1), head });
      [head, start, parentheses] = [[], at, 0];
      continue;
    }
    if (head.length < HEAD_TOKENS_MAX) head.push(token);
    if (token === '(') parentheses += 1;
    if (token === ')') parentheses -= 1;
    // Elsewhere in a body, END closes a CASE or names a column.
    if (token === 'end' && may_end_body) is_in_body = false;
    const opens_body = token === 'atomic' && previous === 'begin' && parentheses === 0 && ROUTINE.test(head.join(' '));
    may_end_body = token === ';' || (opens_body && !is_in_body);
    is_in_body ||= opens_body;
    previous = token;
  }
  if (head.length > 0) statements.push({ text: text.slice(start), head });
  return statements;
}

/** Reads the token at an offset. The end is -1 if the text ends within it. */
function scan(text: string, at: number, standard_strings: boolean): Scanned {
  const space = matchAt(SPACE_OR_LINE_COMMENT, text, at);
  if (space !== undefined) return ['', at + space.length];
  if (text.startsWith('/*', at)) return ['', endOfComment(text, at)];
  const opening = matchAt(STRING_START, text, at)?.toLowerCase();
  if (opening !== undefined) {
    const has_escapes = opening === "e'" || (!standard_strings && (opening === "'" || opening === "n'"));
    return ["'", endOfString(text, at + opening.length, has_escapes)];
  }
  const word = matchAt(WORD, text, at);
  // Only ASCII letters fold, so that no other letter can turn a name into a key word.
  if (word !== undefined) return [word.replace(/[A-Z]+/g, (letters) => letters.toLowerCase()), at + word.length];
  // A doubled quote within a name reads as two names, which end at the same place.
  if (text[at] === '"') return ['"', endOf('"', text, at + 1)];
  const tag = matchAt(DOLLAR_TAG, text, at);
  return tag === undefined ? [text.charAt(at), at + 1] : ["'", endOf(tag, text, at + tag.length)];
}

function matchAt(pattern: RegExp, text: string, at: number): string | undefined {
  pattern.lastIndex = at;
  return pattern.exec(text)?.[0];
}

function endOf(closing: string, text: string, from: number): number {
  const at = text.indexOf(closing, from);
  return at < 0 ? -1 : at + closing.length;
}

/** Block comments nest. */
function endOfComment(text: string, start: number): number {
  COMMENT_MARK.lastIndex = start;
  let depth = 0;
  for (let mark = COMMENT_MARK.exec(text); mark !== null; mark = COMMENT_MARK.exec(text)) {
    depth += mark[0] === '/*' ? 1 : -1;
    if (depth === 0) return COMMENT_MARK.lastIndex;
  }
  return -1;
}

function endOfString(text: string, from: number, has_escapes: boolean): number {
  for (let at = from; at < text.length; at += 1) {
    if (text[at] === '\\' && has_escapes) {
      at += 1;
    } else if (text[at] === "'") {
      const reopening = text[at + 1] === "'" ? at + 1 : continuationAt(text, at + 1);
      if (reopening < 0) return at + 1;
      at = reopening;
    }
  }
  return -1;
}

/** A string continues, under the same rules for escapes, at a quote that follows on a later line. */
function continuationAt(text: string, from: number): number {
  let at = from;
  let has_newline = false;
  for (let space = matchAt(SPACE_OR_LINE_COMMENT, text, at); space !== undefined; ) {
    has_newline ||= /[\n\r]/.test(space);
    at += space.length;
    space = matchAt(SPACE_OR_LINE_COMMENT, text, at);
  }
  return has_newline && text[at] === "'" ? at : -1;
}
