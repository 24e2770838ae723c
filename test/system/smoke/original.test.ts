/** The steps of the original's README, as the manual gives them, on a copy of etc/ that has free ports. */
import { cpSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import test from 'ava';
import { freePorts } from '../../../harness/free_ports.js';
import { scratchFolder } from '../../support/folders.js';
import { Run } from '../../support/processes.js';
import { until } from '../../support/waiting.js';

const PAGE = readFileSync('docs/from-files/README.md', 'utf8');
const PORT = /(?<=port\W+)\d{4}\b/gi;

/** The lines of a numbered step that start in this way. */
function commandsOf(step: number, start: RegExp): string {
  const [, block = ''] = PAGE.slice(PAGE.indexOf(`**${step}. `)).split('```');
  const lines = block.split('\n').filter((line) => start.test(line));
  if (lines.length === 0) throw new Error(`step ${step} has no command that matches ${start}`);
  return lines.join('\n');
}

/** Resolves to a function that gives the replacement of a port. */
async function copyCheckout(cwd: string) {
  const names = readdirSync('etc').filter((name) => name.endsWith('.conf'));
  const read = (name: string) => readFileSync(join('etc', name), 'utf8');
  const ports = [...new Set(names.flatMap((name) => read(name).match(PORT) ?? []))];
  const free = await freePorts(ports.length);
  const replace = (port: string) => String(free[ports.indexOf(port)]);
  mkdirSync(join(cwd, 'etc'));
  for (const name of names) writeFileSync(join(cwd, 'etc', name), read(name).replace(PORT, replace));
  for (const script of ['log/clear_log.sh', 'data/clear_data.sh', 'scripts/clear_folder.sh'])
    cpSync(script, join(cwd, script));
  symlinkSync(resolve('bin'), join(cwd, 'bin'));
  return replace;
}

test('three stores and three consumers from etc/ deliver the item of the echo program, and stop', async (t) => {
  const cwd = scratchFolder(t);
  const portFor = await copyCheckout(cwd);
  const run = (script: string) => new Run('sh', ['-ec', script], { cwd }).succeeded();
  const succeeds = (script: string) => run(script).then(Boolean, () => false);
  t.teardown(() => succeeds('kill -9 $(cat log/*/*.pid)').then(() => undefined));

  await run(commandsOf(1, /^bin/));
  await run(commandsOf(2, /^bin/));
  await until('the store is ready', async () => (await fetch(`http://127.0.0.1:${portFor('5190')}/readyz`)).ok);
  const [, text] = /produce echo "(\w+)" succeeded!/.exec((await run(commandsOf(3, /^bin/))).stdout) ?? [];
  await until('a consumer logs the item', () => succeeds(commandsOf(3, /^grep/)), 200);
  t.regex((await run(commandsOf(3, /^grep/))).stdout, new RegExp(`consume echo "${text}" succeeded!`));

  await run(commandsOf(7, /^kill/));
  await until('the servers have exited', () => succeeds(commandsOf(7, /clear_/)), 200);
  t.deepEqual(readdirSync(join(cwd, 'data')), ['clear_data.sh']);
});
