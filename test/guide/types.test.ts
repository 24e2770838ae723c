/** Type-checks every example of the SDK in the README, the getting-started page and the guides. */
import { spawnSync } from 'node:child_process';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import test from 'ava';
import { scratchFolder } from '../cli/phxqueue/fixture.js';
import { sdkGuides, snippetsOf } from './snippets.js';

/** What the examples take from the first example of the SDK guide, and from the reader's application. */
const GLOBALS = `
  declare const connect: typeof import('phxqueue').connect;
  declare const client: import('phxqueue').Client;
  declare const emails: import('phxqueue').Queue<{ to: string }>;
  declare const webhookUrl: string;
  declare function sendEmail(body: { to: string }, options?: { signal: AbortSignal }): Promise<void>;`;

/** Only the published declarations show these two, because the source's private fields make a `Queue` invariant. */
const VARIANCE = `
  const any_queue: import('phxqueue').Queue = emails;
  // @ts-expect-error
  emails.work(({ step }) => step.spawn('children', client.queue<{ is: 'a' | 'b' }>('q'), [{ body: { is: 'c' } }]));`;

test('every example of the SDK passes the type checker', (t) => {
  const folder = scratchFolder(t);
  mkdirSync(join(folder, 'node_modules'));
  symlinkSync(resolve('.'), join(folder, 'node_modules/phxqueue'));
  for (const name of ['zod', '@types']) symlinkSync(resolve('node_modules', name), join(folder, 'node_modules', name));
  const examples = ['README.md', 'docs/getting-started.md', ...sdkGuides()].flatMap((page) =>
    snippetsOf(page)
      .filter(({ language }) => language !== 'sh')
      .map((snippet, index) => ({ ...snippet, file: `${basename(page, '.md')}_${index}.mts` })),
  );
  t.true(examples.length > 15);
  for (const { language, code, file } of examples) {
    // JavaScript cannot name the type of a queue's bodies.
    writeFileSync(join(folder, file), language === 'js' ? code.replace(/\.(createQueue|queue)\(/g, '.$1<any>(') : code);
  }
  writeFileSync(join(folder, 'globals.d.ts'), GLOBALS);
  writeFileSync(join(folder, 'variance.mts'), VARIANCE);
  const compilerOptions = { module: 'nodenext', strict: true, noEmit: true, skipLibCheck: true, types: ['node'] };
  writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify({ compilerOptions }));
  const compiler = resolve('node_modules/typescript/bin/tsc');
  const { stdout, status } = spawnSync(process.execPath, [compiler], { cwd: folder, encoding: 'utf8' });
  t.is(stdout, '');
  t.is(status, 0);
});
