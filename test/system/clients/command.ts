/** The program of `npm run conformance`, which runs the cases against any driver. */
import { constants } from 'node:os';
import { parseArgs } from 'node:util';
import { errorMessage } from '../../../src/ts/errors.js';
import { Driver } from './driver.js';
import { type Case, readCases } from './runner.js';
import { Suite } from './suite.js';

const USAGE = 'usage: npm run conformance -- [--profile core|full] [--match TEXT]... -- COMMAND...';
const OPTIONS = { profile: { type: 'string', default: 'full' }, match: { type: 'string', multiple: true } } as const;

function readArguments(): { cases: Case[]; command: string[] } {
  try {
    const { values, positionals: command } = parseArgs({ options: OPTIONS, allowPositionals: true });
    const { profile, match = [''] } = values;
    if (profile !== 'core' && profile !== 'full') throw new Error(`there is no profile ${profile}`);
    if (!command[0]) throw new Error('give the command that starts the driver');
    const cases = readCases()
      .filter(({ core }) => core || profile === 'full')
      .filter(({ title }) => match.some((text) => title.includes(text)));
    if (cases.length === 0) throw new Error(`no title in the profile ${profile} contains ${match.join(' or ')}`);
    return { cases, command };
  } catch (error) {
    console.error(`${errorMessage(error)}\n${USAGE}`);
    return process.exit(2);
  }
}

const { cases, command } = readArguments();
// npm changes to the root of the checkout, and keeps the user's folder in this variable.
const driver = new Driver(command, process.env['INIT_CWD']);
const suite = new Suite();
let passed = 0;
let failed = 0;

async function report(each: Case): Promise<void> {
  try {
    await suite.run(() => driver, each);
    passed += 1;
    console.log(`✔ ${each.title}`);
  } catch (error) {
    if (driver.failure !== undefined) return;
    failed += 1;
    console.log(`✘ ${each.title}\n${errorMessage(error).replace(/^/gm, '    ')}`);
  }
}

for (const signal of ['SIGINT', 'SIGTERM'] as const) {
  process.on(signal, async () => {
    driver.stop();
    await suite.close();
    process.exit(128 + constants.signals[signal]);
  });
}

// A driver that does not work at all needs no server.
await driver.callPromptly('probe', { call: 'open', gate: 'probe' });
if (driver.failure === undefined) await Promise.all(cases.map(report));
const { failure, stderr } = driver;
driver.stop();
await suite.close();
if (stderr !== '') console.log(`\nThe driver's standard error:\n${stderr}`);
if (failure !== undefined) console.log(`\n${failure}`);
const unfinished = cases.length - passed - failed;
console.log(`\n${passed} passed, ${failed} failed${unfinished > 0 ? `, ${unfinished} not finished` : ''}`);
process.exitCode = passed === cases.length && failure === undefined ? 0 : 1;
