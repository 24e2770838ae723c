import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { cleanPath, cleanValue } from '../../../src/ts/common/options/typed_values.js';
import { scratchFolder } from '../../support/folders.js';

test('a value loses what an environment file adds, and keeps its own characters', (t) => {
  for (const typed of [
    'a b\r',
    ' a b\t',
    '\ufeffa b',
    '"a b"\r',
    "'a b' # note",
    '“a b”',
    'a b  # note',
    'a b\u00a0',
  ]) {
    t.is(cleanValue(typed), 'a b', JSON.stringify(typed));
  }
  for (const typed of ['/mnt/disk #2', 'a#b', "it's", '"a']) t.is(cleanValue(typed), typed);
  t.is(cleanValue('"a # b"'), 'a # b');
});

test('a path stays as typed if it exists, unless it is empty and the cleaned path has contents', (t) => {
  const plain = join(scratchFolder(t), 'data');
  const typed = `${plain} `;
  t.is(cleanPath(typed), plain);
  mkdirSync(typed);
  t.is(cleanPath(typed), typed);
  mkdirSync(plain);
  writeFileSync(join(plain, 'file'), '');
  t.is(cleanPath(typed), plain);
  writeFileSync(join(typed, 'file'), '');
  t.is(cleanPath(typed), typed);
});
