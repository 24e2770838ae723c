/**
 * Reads values as environment files deliver them. Depending on the tool that loads such a file, a value keeps its
 * quotes, a comment, trailing spaces or a carriage return, and nothing expands `~`.
 */
import { existsSync, readdirSync } from 'node:fs';
import { homedir } from 'node:os';

/** Removes surrounding white space, one pair of quotes, and a comment that begins with " # ". */
export function cleanValue(typed: string): string {
  const text = typed.trim();
  const quoted = /^(?:"(.*?)"|'(.*?)'|“(.*?)”)(?:\s+#.*)?$/s.exec(text);
  return (quoted === null ? text.replace(/\s+#\s.*$/, '') : quoted.slice(1).join('')).trim();
}

/** Returns the cleaned value of an environment variable, or undefined if it is unset or empty. */
export function readVariable(name: string): string | undefined {
  return cleanValue(process.env[name] ?? '') || undefined;
}

/**
 * Cleans a path and expands a leading `~`. The path stays as typed if a file or folder has exactly that name, because
 * a node may have stored its data there. An empty folder of that name yields to a cleaned path that has contents.
 */
export function cleanPath(typed: string): string {
  const cleaned = cleanValue(typed).replace(/^~(?=\/|$)/, () => homedir());
  if (cleaned === typed || !existsSync(typed)) return cleaned;
  return !hasContents(typed) && hasContents(cleaned) ? cleaned : typed;
}

/** Splits a list at commas and white space, and drops empty entries. */
export function splitList(typed: string): string[] {
  return typed
    .split(/[\s,]+/)
    .map(cleanValue)
    .filter(Boolean);
}

/** A file, and a folder that cannot be listed, count as having contents. */
function hasContents(path: string): boolean {
  try {
    return readdirSync(path).some((name) => name !== 'lost+found');
  } catch {
    return existsSync(path);
  }
}
