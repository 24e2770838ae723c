import { readFileSync, writeFileSync } from 'node:fs';

/** The lines of a file in this folder's source. With PHXQUEUE_TEST_RECORD=1, `lines` replace them first. */
export function recordedLines(name: string, lines: readonly string[]): string[] {
  const file = new URL(`../../../../test/store/named/${name}`, import.meta.url);
  if (process.env['PHXQUEUE_TEST_RECORD'] === '1') writeFileSync(file, `${lines.join('\n')}\n`);
  return readFileSync(file, 'utf8').trimEnd().split('\n');
}
