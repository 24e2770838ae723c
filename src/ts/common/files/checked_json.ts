/** Small JSON files that have a checksum, in a field that a reader without this code ignores. */
import { createHash } from 'node:crypto';

/** Returns the text of a file with these fields and their checksum. */
export function encodeChecked(fields: object): string {
  return `${JSON.stringify({ ...fields, checksum: checksumOf(fields) }, null, 2)}\n`;
}

/** Returns the fields of a file, or null if it is damaged. `is_verified` is false if the file has no checksum. */
export function decodeChecked(text: string): { fields: Record<string, unknown>; is_verified: boolean } | null {
  try {
    const { checksum, ...fields } = JSON.parse(text);
    if (checksum === undefined) return { fields, is_verified: false };
    return checksum === checksumOf(fields) ? { fields, is_verified: true } : null;
  } catch {
    return null;
  }
}

function checksumOf(fields: object): string {
  return createHash('sha256').update(JSON.stringify(fields)).digest('hex').slice(0, 16);
}
