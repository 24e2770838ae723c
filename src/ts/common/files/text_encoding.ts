/** Decodes text files in the encodings that editors and shells save. */

/** An encoding, under the name that `TextDecoder` uses. `TextDecoder` cannot decode UTF-32. */
export type TextEncoding = 'utf-8' | 'utf-16le' | 'utf-16be' | 'utf-32';

/** How many bytes `encodingOf` looks at. */
export const ENCODING_HEAD_BYTES = 4;

/** Recognises the encoding of a text by its first bytes. */
export function encodingOf(bytes: Buffer): TextEncoding {
  const head = bytes.toString('hex', 0, ENCODING_HEAD_BYTES);
  if (/^(?:fffe0000|0000feff)$/.test(head)) return 'utf-32';
  // Without a byte order mark, UTF-16 is recognised by the zero bytes in its first two characters, which are ASCII.
  if (/^(?:fffe|(?:(?!00)..00){2})/.test(head)) return 'utf-16le';
  return /^(?:feff|(?:00(?!00)..){2})/.test(head) ? 'utf-16be' : 'utf-8';
}

/** Decodes UTF-8 or UTF-16. A byte order mark stays at the start of the text, where `trim` removes it. */
export function decodeText(bytes: Buffer): string {
  const encoding = encodingOf(bytes);
  if (encoding === 'utf-8' || encoding === 'utf-32') return bytes.toString('utf8');
  // A stray last byte, such as a newline that a shell appended, is not part of a character.
  const units = Buffer.from(bytes.subarray(0, bytes.length - (bytes.length % 2)));
  return (encoding === 'utf-16le' ? units : units.swap16()).toString('utf16le');
}
