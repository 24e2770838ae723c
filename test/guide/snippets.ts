/** Runs the code blocks of a Markdown page against a throw-away server. */
import { readFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { transform } from 'esbuild';
import { startServer } from '../../src/ts/testing.js';
import { PHXQUEUE, Run } from '../cli/phxqueue/fixture.js';
import { TEST_TIMEOUT_MS } from '../support/waiting.js';
import { linksOf } from './markdown.js';

/** The address that pages use. The runner replaces it with that of its server. */
const DEFAULT_ADDRESS = /(?:127\.0\.0\.1|localhost):7400/g;

/** A `ts`, `js` or `sh` block of a page. */
export interface Snippet {
  readonly language: string;
  readonly code: string;
  /** The text of the nearest heading above the block. */
  readonly heading: string;
}

/** Options of `runSnippets`. */
export interface SnippetOptions {
  /**
   * Returns the code to run for a block, or undefined to skip it. It can add what the page leaves out, such as imports
   * and the functions of the reader's application. By default each block runs as it is.
   */
  readonly prepare?: (snippet: Snippet) => string | undefined;
}

/** Lists the guides in the manual's order, other than those whose examples are for other clients or come from examples/. */
export function sdkGuides(): string[] {
  const links = linksOf(readFileSync('docs/README.md', 'utf8')).filter((link) =>
    /^guide\/(?!cli|python|django|sqs|payments|workflow-recipes)/.test(link),
  );
  return [...new Set(links)].map((link) => `docs/${link}`);
}

/** Lists the `ts`, `js` and `sh` blocks of a page. */
export function snippetsOf(path: string): Snippet[] {
  const snippets: Snippet[] = [];
  let heading = '';
  const parts = readFileSync(path, 'utf8').matchAll(/^#+ ([^\n]+)|^```(\w*)\n(.*?)^```/gms);
  for (const [, title, language = '', code = ''] of parts) {
    heading = title ?? heading;
    if (['ts', 'js', 'sh'].includes(language)) snippets.push({ language, code, heading });
  }
  return snippets;
}

/** Lists the code of the `python` blocks of a page. */
export function pythonBlocksOf(path: string): string[] {
  return [...readFileSync(path, 'utf8').matchAll(/^```python\n(.*?)^```/gms)].map(([, code = '']) => code);
}

/**
 * Runs the blocks of the pages in order against one server, and returns each with its output. Each block is a process in
 * the root of the checkout, with `phxqueue` on its PATH and PHXQUEUE_URL set. Rejects if one fails or does not end.
 */
export async function runSnippets(
  paths: readonly string[],
  { prepare = ({ code }) => code }: SnippetOptions = {},
): Promise<(Snippet & { readonly stdout: string; readonly stderr: string })[]> {
  const server = await startServer();
  const env = { PHXQUEUE_URL: server.url, PATH: `${dirname(PHXQUEUE)}:${process.env['PATH']}` };
  const results = [];
  try {
    for (const snippet of paths.flatMap(snippetsOf)) {
      const code = prepare(snippet)?.replace(DEFAULT_ADDRESS, new URL(server.url).host);
      if (code === undefined) continue;
      const run =
        snippet.language === 'sh'
          ? new Run('sh', ['-ec', code], { env })
          : new Run(process.execPath, ['--input-type=module', '--eval', await toJavaScript(code)], { env });
      const timer = setTimeout(() => run.child.kill('SIGKILL'), TEST_TIMEOUT_MS);
      const { stdout, stderr } = await run.succeeded().finally(() => clearTimeout(timer));
      results.push({ ...snippet, stdout, stderr });
    }
  } finally {
    await server.stop();
  }
  return results;
}

async function toJavaScript(code: string): Promise<string> {
  return (await transform(code, { loader: 'ts', format: 'esm' })).code;
}
