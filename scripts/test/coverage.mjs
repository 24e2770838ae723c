// Collects V8's coverage from a tree of processes, and finds the guards in it.
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { mergeProcessCovs } from '@bcoe/v8-coverage';
import { parse } from 'acorn';
import { convert } from 'ast-v8-to-istanbul';

const PRELOAD = fileURLToPath(new URL('record_coverage.cjs', import.meta.url));
/** Reports are merged and deleted this often, because thousands of processes write up to a megabyte each. */
const MERGE_EVERY_MS = 10_000;
const LEAVES = /^(?:Return|Throw|Continue|Break)Statement$/;

/**
 * Calls `work` with an environment, and resolves to the merged coverage of all Node.js processes that have inherited it.
 *
 * @param {string[]} folders Absolute paths. Only the modules in these folders are recorded.
 * @param {(env: object) => Promise<unknown>} work
 */
export async function collectCoverage(folders, work) {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-coverage-'));
  let coverage = { result: [] };
  function merge() {
    const paths = readdirSync(folder).flatMap((name) => (name.endsWith('.json') ? join(folder, name) : []));
    if (paths.length === 0) return;
    coverage = mergeProcessCovs([coverage, ...paths.map((path) => JSON.parse(readFileSync(path, 'utf8')))]);
    for (const path of paths) rmSync(path);
  }
  const timer = setInterval(merge, MERGE_EVERY_MS);
  const removeFolder = () => rmSync(folder, { recursive: true, force: true, maxRetries: 3 });
  process.once('exit', removeFolder);
  try {
    await work({
      ...process.env,
      NODE_OPTIONS: `${process.env.NODE_OPTIONS ?? ''} --require ${JSON.stringify(PRELOAD)}`.trim(),
      TEST_COVERAGE: JSON.stringify({ folder, prefixes: folders.map((path) => pathToFileURL(join(path, '/')).href) }),
    });
    merge();
    return coverage;
  } finally {
    clearInterval(timer);
    process.off('exit', removeFolder);
    removeFolder();
  }
}

/**
 * Lists the guards of a compiled module, with their places in its TypeScript source. A guard is an `if` whose branch
 * ends with `return`, `throw`, `continue` or `break`. Its `name` stays the same when other lines of the file change.
 *
 * @returns {Promise<{line: number, text: string, name: string, is_taken: boolean}[]>}
 */
export async function guardsOf(compiled, coverage) {
  const url = pathToFileURL(compiled).href;
  const code = readFileSync(compiled, 'utf8');
  const files = await convert({
    code,
    ast: parse(code, { ecmaVersion: 'latest', sourceType: 'module' }),
    sourceMap: JSON.parse(readFileSync(`${compiled}.map`, 'utf8')),
    coverage: coverage.result.find((script) => script.url === url) ?? { url, functions: [] },
    ignoreNode: (node, kind) => kind !== 'branch' || !isGuard(node),
  });
  return Object.values(files).flatMap(({ path, branchMap, b: counts }) => {
    const lines = readFileSync(path, 'utf8').split('\n');
    const repeats = new Map();
    return Object.entries(branchMap).map(([id, { loc }]) => {
      const statement = lines.slice(loc.start.line - 1, loc.end.line);
      const text = statement.join(' ').replace(/\s+/g, ' ').trim();
      repeats.set(text, (repeats.get(text) ?? 0) + 1);
      return { line: loc.start.line, text, name: `${repeats.get(text)} ${text}`, is_taken: counts[id][0] > 0 };
    });
  });
}

function isGuard({ type, consequent }) {
  if (type !== 'IfStatement') return false;
  return LEAVES.test((consequent.type === 'BlockStatement' ? consequent.body.at(-1) : consequent)?.type);
}
