// `npm run bench -- NAME [options]`: builds and runs bench/NAME.ts. Without a name, it lists the benchmarks.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { build } from './build.mjs';

const EXIT_USAGE = 2;
const root = fileURLToPath(new URL('..', import.meta.url));
const folder = new URL('../bench/', import.meta.url);
const subjects = readdirSync(folder)
  .filter((file) => file.endsWith('.ts'))
  .map((file) => file.slice(0, -'.ts'.length))
  .sort();

/** Returns the first sentence of a benchmark's header comment. */
function about(subject) {
  const text = readFileSync(new URL(`${subject}.ts`, folder), 'utf8').replace(/\n \* ?/g, ' ');
  return /`npm run bench -- [\w-]+`: (.+?)[.;] /.exec(text)?.[1] ?? '';
}

const [given, ...args] = process.argv.slice(2);
const name = given?.replaceAll('-', '_');
if (name === undefined || given === '--help') {
  console.log('usage: npm run bench -- SUBJECT [options]; SUBJECT --help lists the options\n');
  for (const subject of subjects) console.log(`  ${subject.padEnd(12)} ${about(subject)}`);
} else if (!subjects.includes(name)) {
  console.error(`unknown benchmark ${given}; use one of ${subjects.join(', ')}`);
  process.exitCode = EXIT_USAGE;
} else {
  await build({ installs: true });
  // A large young generation holds the calls in flight, as recommended for producers in docs/from-files/producing.md.
  const node_args = ['--max-semi-space-size=64', '--heap-growing-percent=300', `dist/bench/${name}.js`];
  // V8 pretenures the messages of the SDK that warms up first, which would put this checkout at a disadvantage.
  if (args.some((arg) => arg.startsWith('--checkout'))) node_args.unshift('--no-allocation-site-pretenuring');
  const child = spawn(process.execPath, [...node_args, ...args], { cwd: root, stdio: 'inherit' });
  // Forward signals, so that the benchmark cleans up. It tolerates a duplicate signal from the terminal.
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => child.kill(signal));
  const [status] = await once(child, 'exit');
  process.exitCode = status ?? 1;
}
