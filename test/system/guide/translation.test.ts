/** Keeps the Chinese README in step with the English one. */
import { readFileSync } from 'node:fs';
import test from 'ava';
import { linksOf, proseOf } from './markdown.js';
import { codeBlocksOf } from './snippets.js';

const PARTS: Record<string, (page: string) => string[]> = {
  // The comments after the commands are translated.
  commands: (page) => codeBlocksOf(page).map(({ code }) => code.replace(/ +(?:#|\/\/) .*/g, '')),
  'code in the text': (page) => [...(readFileSync(page, 'utf8').match(/`[^`\n]+`/g) ?? [])].sort(),
  links: (page) =>
    linksOf(readFileSync(page, 'utf8'))
      .filter((link) => !link.startsWith('README'))
      .sort(),
  figures: (page) => [...(proseOf(readFileSync(page, 'utf8')).match(/\d+(?:[.,]\d+)*/g) ?? [])].sort(),
};

for (const [name, read] of Object.entries(PARTS)) {
  test(`both READMEs have the same ${name}`, (t) => {
    t.not(read('README.md').length, 0);
    t.deepEqual(read('README.zh-CN.md'), read('README.md'));
  });
}
