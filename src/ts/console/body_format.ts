/** Formats the body of a message as JSON or as a hex dump. */

/** Deeper levels get no further indentation, so that the output stays in proportion to the input. */
const INDENT_LEVELS_MAX = 24;
const HEX_ROW_BYTES = 16;
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s"{}[\],:]+/g;

/** A piece of formatted JSON. `plain` is punctuation and white space. */
export interface JsonPiece {
  readonly kind: 'name' | 'string' | 'literal' | 'plain';
  readonly text: string;
}

/**
 * Indents a JSON text, or returns null if it is not JSON. It copies each value as it was sent: parsing and printing
 * would round a 64-bit id, turn an amount of 10.50 into 10.5, and hide repeated names.
 */
export function formatJson(text: string): JsonPiece[] | null {
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  const tokens = text.match(JSON_TOKEN) ?? [];
  const opens = (token?: string): boolean => token === '{' || token === '[';
  const closes = (token?: string): boolean => token === '}' || token === ']';
  let depth = 0;
  const newLine = (): string => `\n${'  '.repeat(Math.min(depth, INDENT_LEVELS_MAX))}`;
  return tokens.map((token, at): JsonPiece => {
    depth += Number(opens(token)) - Number(closes(token));
    if (opens(token)) return { kind: 'plain', text: closes(tokens[at + 1]) ? token : token + newLine() };
    if (closes(token)) return { kind: 'plain', text: opens(tokens[at - 1]) ? token : newLine() + token };
    if (token === ',') return { kind: 'plain', text: token + newLine() };
    if (token === ':') return { kind: 'plain', text: ': ' };
    if (!token.startsWith('"')) return { kind: 'literal', text: token };
    return { kind: tokens[at + 1] === ':' ? 'name' : 'string', text: token };
  });
}

/** Formats bytes in rows of offset, hexadecimal values and printable characters. */
export function formatHex(bytes: Uint8Array): string {
  return Array.from({ length: Math.ceil(bytes.length / HEX_ROW_BYTES) }, (_, index) => {
    const offset = index * HEX_ROW_BYTES;
    const row = [...bytes.subarray(offset, offset + HEX_ROW_BYTES)];
    const values = row.map((byte) => byte.toString(16).padStart(2, '0')).join(' ');
    const characters = row.map((byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : '.')).join('');
    return `${offset.toString(16).padStart(8, '0')}  ${values.padEnd(3 * HEX_ROW_BYTES)} ${characters}`;
  }).join('\n');
}

/** The bytes of a message's body. */
export function bytesOf({ body, body_base64 = '' }: { body?: string; body_base64?: string }): Uint8Array {
  if (body !== undefined) return new TextEncoder().encode(body);
  return Uint8Array.from(atob(body_base64), (character) => character.charCodeAt(0));
}
