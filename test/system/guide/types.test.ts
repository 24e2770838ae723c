/** Type-checks every example of the SDK in the README, the getting-started page and the guides. */
import { spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import test from 'ava';
import { scratchFolder } from '../../support/folders.js';
import { sdkGuides } from './pages.js';
import { toExamples } from './programs.js';
import { codeBlocksOf, codeOf } from './snippets.js';

/** Only the published declarations show these two, because the source's private fields make a `Queue` invariant. */
const VARIANCE = `
  declare const client: import('phxqueue').Client;
  declare const emails: import('phxqueue').Queue<{ to: string }>;
  const any_queue: import('phxqueue').Queue = emails;
  // @ts-expect-error
  emails.work(({ step }) => step.spawn('children', client.queue<{ is: 'a' | 'b' }>('q'), [{ body: { is: 'c' } }]));`;

test('every example of the SDK passes the type checker', (t) => {
  const folder = scratchFolder(t);
  mkdirSync(join(folder, 'node_modules'));
  symlinkSync(resolve('.'), join(folder, 'node_modules/phxqueue'));
  for (const name of ['zod', 'standardwebhooks', '@types']) {
    symlinkSync(resolve('node_modules', name), join(folder, 'node_modules', name));
  }
  const write = (page: string, programs: readonly string[]): void => {
    for (const [at, code] of programs.entries())
      writeFileSync(join(folder, `${basename(page, '.md')}_${at}.mts`), code);
  };
  // JavaScript cannot name the type of a queue's bodies.
  const withAnyBodies = (code: string): string => code.replace(/\.(createQueue|queue)\(/g, '.$1<any>(');
  for (const page of ['README.md', 'docs/getting-started.md']) write(page, codeOf(page, 'js').map(withAnyBodies));
  for (const page of sdkGuides())
    write(
      page,
      toExamples(codeBlocksOf(page)).programs.map(({ code }) => code),
    );
  t.true(readdirSync(folder).length > 20);
  writeFileSync(join(folder, 'variance.mts'), VARIANCE);
  const compilerOptions = { module: 'nodenext', strict: true, noEmit: true, skipLibCheck: true, types: ['node'] };
  writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify({ compilerOptions }));
  const compiler = resolve('node_modules/typescript/bin/tsc');
  const { stdout, status } = spawnSync(process.execPath, [compiler], { cwd: folder, encoding: 'utf8' });
  t.is(stdout, '');
  t.is(status, 0);
});
