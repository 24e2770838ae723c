/** Checks that the pages for `phxqueue serve` use no term of the deployment from files. */
import { readdirSync, readFileSync } from 'node:fs';
import test from 'ava';
import { proseOf } from './markdown.js';

/** Code may have these words, because it quotes log lines and output. */
const TERMS = [
  'pubs?|items?|cursors?|uin|queue_infos?|schedulers?|replicas',
  '(?:consumer|lease)\\s+groups?|(?:named|numbered)\\s+queues?|lock\\s+servers?',
  '(?:an?|the|each|its)\\s+replica',
];
const WORDS = new RegExp(`\\b(?:${TERMS.join('|')})\\b`, 'gi');
const NAMES =
  /\b\w+_main\b|\b(?:Producer|LockClient)\b|\betc\/\w+\.conf|\[(?:Api|Admin|TLS)\](?!\()|`store_(?!full)\w+/g;

function foreignTerms(markdown: string): string[] {
  return [
    ...(proseOf(markdown)
      .replace(/\]\([^)]*\)/g, ']')
      .match(WORDS) ?? []),
    ...(markdown.match(NAMES) ?? []),
  ];
}

test('finds foreign words in prose, and foreign programs anywhere', (t) => {
  const page = 'The replica has Items, and stores `pub items`. [See](pubs.md) `store_full`.\n```\nbin/store_main\n```';
  t.deepEqual(foreignTerms(page), ['The replica', 'Items', 'store_main']);
});

test('the pages for serve use no term of the deployment from files', (t) => {
  const pages = readdirSync('docs', { recursive: true, encoding: 'utf8' })
    .filter((page) => page.endsWith('.md') && !/^(?:from-files|internals|on-disk-format|optimisations)\b/.test(page))
    .map((page) => ({ page, text: readFileSync(`docs/${page}`, 'utf8') }))
    // The generated references cover both deployments.
    .filter(({ text }) => !/Generated .*`npm run docs`/.test(text));
  t.true(pages.length > 20);
  t.deepEqual(
    pages.flatMap(({ page, text }) => foreignTerms(text).map((term) => `${page}: ${term}`)),
    [],
  );
});
