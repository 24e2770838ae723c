import { readFileSync } from 'node:fs';
import { checkoutTest, trackedPaths } from './support/checkout.js';

const LINE_MAX = 140;
const TEXT = /\.(?:tsx?|css|html|mjs|rs|md|json|toml|proto|conf|sh|yml)$|^bin\/|^\.ci\//;
const UNWRAPPED = /package(?:-lock)?\.json$|Cargo\.lock$|^test\/fixtures\/|\.md$/;
/** The words are split so that this file does not match its own pattern. */
const UNFINISHED = new RegExp(`\\b(?:${['TO' + 'DO', 'FIX' + 'ME', 'XX' + 'X'].join('|')})\\b`);
const MACHINE_PATH = /\/(?:home|Users|root|work)\/[a-z]/;
const UNSEEDED = /(?:from |import\()'fast-check'|\bMath\.random\(/;

interface TrackedFile {
  readonly path: string;
  readonly lines: readonly string[];
}

function trackedFiles(): TrackedFile[] {
  return trackedPaths()
    .filter((path) => TEXT.test(path))
    .map((path) => ({ path, lines: readFileSync(path, 'utf8').split('\n') }));
}

function offences(files: readonly TrackedFile[], isOffence: (line: string) => boolean): string[] {
  return files.flatMap(({ path, lines }) =>
    lines.flatMap((line, index) => (isOffence(line) ? [`${path}:${index + 1}`] : [])),
  );
}

checkoutTest('lines are wrapped', (t) => {
  const files = trackedFiles().filter(({ path }) => !UNWRAPPED.test(path));
  t.true(files.length > 50);
  t.deepEqual(
    offences(files, (line) => line.length > LINE_MAX),
    [],
  );
});

checkoutTest('no file has an unfinished-work marker or a machine-specific path', (t) => {
  const files = trackedFiles().filter(({ path }) => !path.startsWith('test/fixtures/'));
  t.deepEqual(
    offences(files, (line) => UNFINISHED.test(line)),
    [],
  );
  t.deepEqual(
    offences(files, (line) => MACHINE_PATH.test(line)),
    [],
  );
});

checkoutTest('tests generate their cases from the seed in test/support/seeded.ts', (t) => {
  const exempt = /^test\/(?:fixtures\/|support\/seeded\.ts$|tidy\.test\.ts$)/;
  const files = trackedFiles().filter(({ path }) => path.startsWith('test/') && !exempt.test(path));
  t.true(files.length > 50);
  t.deepEqual(
    offences(files, (line) => UNSEEDED.test(line)),
    [],
  );
});

checkoutTest('tests compare partly with test/support/like.ts, which notices the extra elements of a list', (t) => {
  const files = trackedFiles().filter(({ path }) => path.startsWith('test/') && path !== 'test/support/like.ts');
  t.deepEqual(
    offences(files, (line) => /\.like\(/.test(line)),
    [],
  );
});

checkoutTest('the folders of test/ mirror those of the source', (t) => {
  const foldersIn = (pattern: RegExp) => new Set(trackedPaths().flatMap((path) => pattern.exec(path)?.[1] ?? []));
  const sources = foldersIn(/^src\/ts\/(\w+)\//);
  const others = [...foldersIn(/^test\/(\w+)\//)].filter((folder) => !sources.has(folder));
  t.deepEqual(others, ['compat', 'fixtures', 'sim', 'support', 'system']);
});

checkoutTest('the lock file names no registry', (t) => {
  t.notRegex(readFileSync('package-lock.json', 'utf8'), /"resolved"/);
});
