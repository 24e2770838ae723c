/** Checks that the pages and examples for new users make every client strict, and let each claim own its transaction. */
import { readdirSync, readFileSync } from 'node:fs';
import test from 'ava';
import { codeBlocksOf } from './snippets.js';

/** Each pattern finds one line with a lenient client or an older form of claim. */
const OUTDATED = [
  // A call without arguments is that of a database's pool.
  /\b(?:connect|connect_async|createClient|phxqueue\.(?:Async)?Client)\((?!\)|.*\bstrict(?:: true|=True)).*/g,
  /^PHXQUEUE = \{(?!(?:\n .*)*"STRICT": True)/gm,
  /\binbox\.once\(.*/g,
  /\b(?:inbox\.|postgres\.|a)claim\((?:tx|trx|session|connection)\b.*/g,
  /\binbox\.claim\(\w+, \w+(?:, '[^']*')?\).*/g,
  /\b(?:postgres\.|django\.|a)claim\((?!.*\bwork=).*/g,
  /\bifExists: 'keep'|\bif_exists="keep"/g,
];
const POOL_WITHOUT_FLAG = /^python -m phxqueue work (?!.*--strict).*/gm;

function findOutdated(code: string): string[] {
  const found = OUTDATED.flatMap((pattern) => code.match(pattern) ?? []);
  // A pool that gets the application's client needs no flag.
  return code.includes('Handlers(client)') ? found : [...found, ...(code.match(POOL_WITHOUT_FLAG) ?? [])];
}

function filesIn(folder: string, pattern: RegExp): string[] {
  return readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((name) => pattern.test(name) && !name.includes('node_modules'))
    .map((name) => `${folder}/${name}`);
}

test('finds lenient clients and older forms of a claim', (t) => {
  for (const code of [
    'await connect(url, { apiKey });',
    'phxqueue.connect_async(url)',
    'PHXQUEUE = {\n    "URL": url,\n}',
    'python -m phxqueue work shop.jobs:handlers',
    'inbox.once(pool, book)',
    'inbox.claim(tx, message, book)',
    'inbox.claim(pool, message)',
    'await aclaim(session, message, work=write)',
    'phxqueue.django.claim(message)',
    "createQueue('q', { ifExists: 'keep' })",
  ]) {
    t.is(findOutdated(code).length, 1, code);
  }
});

test('the READMEs and guides show only strict clients, and claims that own their transaction', (t) => {
  const readmes = ['.', 'clients/node', 'clients/python', 'examples'].map((folder) => `${folder}/README.md`);
  const folders = ['docs/guide', 'docs/operations'].flatMap((folder) => filesIn(folder, /\.md$/));
  for (const page of [...readmes, 'docs/getting-started.md', 'docs/install.md', ...folders]) {
    const blocks = codeBlocksOf(page).map(({ code }) => code);
    t.deepEqual(findOutdated(blocks.join('')), [], page);
  }
});

test('the examples have only strict clients, and claims that own their transaction', (t) => {
  const files = filesIn('examples', /\.(?:ts|py)$/);
  t.true(files.includes('examples/shop/workers.ts'));
  for (const file of files) t.deepEqual(findOutdated(readFileSync(file, 'utf8')), [], file);
});
