/** Escapes text that other people control, before a terminal or a browser shows it. The console bundles this file. */

/** Control characters, line and paragraph separators, and the marks that change the direction of text. */
const UNPRINTABLE = /[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu;
const SHORT_ESCAPES: Readonly<Record<string, string>> = { '\n': '\\n', '\r': '\\r', '\t': '\\t' };

/**
 * Replaces each character that could command a terminal, start a line or reorder text with its JSON escape, such as
 * `\u202e`. One line of JSON keeps its value.
 */
export function printable(text: string): string {
  return text.replace(UNPRINTABLE, escapeCharacter);
}

/** Like `printable`, but keeps line ends and tabs, for text that may have several lines. */
export function printableLines(text: string): string {
  return text.replace(UNPRINTABLE, (character, at: number) =>
    character === '\n' || character === '\t' || text.startsWith('\r\n', at) ? character : escapeCharacter(character),
  );
}

function escapeCharacter(character: string): string {
  return SHORT_ESCAPES[character] ?? `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
}
