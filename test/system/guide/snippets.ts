/** Reads the code blocks of a Markdown page. */
import { readFileSync } from 'node:fs';

/** A code block of a page. */
export interface Snippet {
  readonly language: string;
  readonly code: string;
}

/** A command of a `console` block, and the output that the page shows for it. */
export interface SessionStep {
  readonly command: string;
  readonly output: string;
}

/** Lists all code blocks of a page, including those that are indented in a list. */
export function codeBlocksOf(path: string): Snippet[] {
  const blocks = readFileSync(path, 'utf8').matchAll(/^ *```(\w*)[^\n]*\n(.*?)^ *```/gms);
  return [...blocks].map(([, language = '', code = '']) => ({ language, code }));
}

/** Lists the `ts`, `js` and `sh` blocks of a page. */
export function snippetsOf(path: string): Snippet[] {
  return codeBlocksOf(path).filter(({ language }) => ['ts', 'js', 'sh'].includes(language));
}

/** Lists the code of a page's blocks in one language. */
export function codeOf(path: string, language: string): string[] {
  return codeBlocksOf(path).flatMap((block) => (block.language === language ? [block.code] : []));
}

/** Lists the code of the `python` blocks of a page. */
export function pythonBlocksOf(path: string): string[] {
  return codeOf(path, 'python');
}

/** Lists the commands of the `console` blocks of a page. */
export function sessionOf(path: string): SessionStep[] {
  const steps = codeOf(path, 'console')
    .join('')
    .matchAll(/^\$ (.+)\n((?:\n|[^$\n].*\n)*)/gm);
  return [...steps].map(([, command = '', output = '']) => ({ command, output }));
}
