/** Parses the JSON configuration files. */
import JSON5 from 'json5';
import type { Reporter } from '../report.js';

/** Comments, strings, punctuation and bare words of a valid JSON5 text. */
const TOKENS =
  /(?:\/\/|#)[^\r\n\u2028\u2029]*|\/\*.*?\*\/|"[^"\\]*(?:\\.[^"\\]*)*"|'[^'\\]*(?:\\.[^'\\]*)*'|[{}[\]:,]|[^\s{}[\]:,/#]+/gs;

/** A token of standard JSON. */
const PLAIN_TOKEN =
  /^(?:[{}[\]:,]|"[^\\]*(?:\\["\\/bfnrtu][^\\]*)*"|true|false|null|-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?)$/;

/** An object or a list whose closing bracket has not been reached yet. */
interface OpenValue {
  readonly path: string;
  /** The keys seen so far; null for a list. */
  readonly keys: Set<string> | null;
  /** Path of the member that is being read. */
  member: string;
  index: number;
}

/**
 * Parses a JSON file, which may have trailing commas and comments. Returns undefined if the syntax is wrong and the
 * reporter did not throw.
 */
export function parseJson(text: string, file: string, report: Reporter): unknown {
  let value: unknown;
  try {
    // JSON5 lacks # comments, but users expect them because the INI files have them.
    value = JSON5.parse<unknown>(text.replace(TOKENS, (token) => (token.startsWith('#') ? '//' : token)));
  } catch (cause) {
    const problem = cause instanceof Error ? cause.message.replace(/^JSON5: /, '') : String(cause);
    report.error({ file, key: '' }, `is not valid JSON: ${problem}`, 'correct the syntax there');
    return undefined;
  }
  const tokens = text.match(TOKENS) ?? [];
  const code = tokens.filter((token) => !/^[/#]/.test(token));
  if (code.length < tokens.length) report.cppProblem?.({ file, key: '' }, 'has comments', 'remove them');
  if (code.some((token) => !PLAIN_TOKEN.test(token))) {
    report.cppProblem?.({ file, key: '' }, 'has keys or values that only JSON5 allows', 'write plain JSON');
  }
  for (const key of duplicateKeys(code)) {
    report.warning({ file, key }, 'is given twice, and only the last one counts', 'merge the two or remove one');
  }
  return value;
}

/** Paths of the keys that an object repeats. The JSON5 parser keeps the last one and cannot report the others. */
function duplicateKeys(tokens: readonly string[]): string[] {
  const duplicates: string[] = [];
  const open: OpenValue[] = [];
  for (const [i, token] of tokens.entries()) {
    const parent = open.at(-1);
    if (token === '{' || token === '[') {
      const path = parent?.member ?? '';
      open.push({ path, keys: token === '{' ? new Set() : null, member: `${path}[0]`, index: 0 });
    } else if (token === '}' || token === ']') {
      open.pop();
    } else if (parent?.keys === null && token === ',') {
      parent.index += 1;
      parent.member = `${parent.path}[${parent.index}]`;
    } else if (parent?.keys && tokens[i + 1] === ':') {
      const [key = ''] = Object.keys(JSON5.parse<object>(`{${token}:0}`));
      parent.member = parent.path === '' ? key : `${parent.path}.${key}`;
      if (parent.keys.has(key)) duplicates.push(parent.member);
      parent.keys.add(key);
    }
  }
  return duplicates;
}
