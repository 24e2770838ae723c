/** Runs `startServer` under imitations of Yarn's runtime. Every case starts a new process. */
import { execFile } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import test from 'ava';
import { TEST_TIMEOUT_MS } from '../../../../support/waiting.js';

const folder = mkdtempSync(join(tmpdir(), 'phxqueue-bundles-'));
test.after.always(() => rmSync(folder, { recursive: true }));

/** Returns all that a process prints, so that a warning fails the test too. */
async function node(...args: string[]): Promise<string> {
  const { stdout, stderr } = await promisify(execFile)(process.execPath, args, { timeout: TEST_TIMEOUT_MS });
  return (stdout + stderr).trim();
}

test.serial("startServer passes on the options that load Yarn's runtime, and no others", async (t) => {
  const [log, yarn, other] = [join(folder, 'loaded'), join(folder, 'my app.pnp.cjs'), join(folder, 'other.cjs')];
  const record = `if (process.send) require('node:fs').appendFileSync('${log}', __filename);`;
  for (const file of [yarn, other]) writeFileSync(file, record);
  const source = `process.env.NODE_OPTIONS = '--require ${other} --require "${yarn}"';
    require('phxqueue/testing').startServer().then(({ stop }) => stop());`;
  await node('--eval', source);
  t.is(readFileSync(log, 'utf8'), yarn);
});

test.serial("startServer works with Yarn's file handles, which cannot sync", async (t) => {
  const yarn = join(folder, '.pnp.cjs');
  const runtime = `process.versions.pnp = '3';
    const { promises } = require('node:fs');
    const { open } = promises;
    const broken = Promise.resolve().then(() => open(__filename)).then((handle) => {
      const fail = () => { throw new Error('Method not implemented.'); };
      Object.assign(Object.getPrototypeOf(handle), { sync: fail, datasync: fail });
      return handle.close();
    });
    promises.open = (...args) => broken.then(() => open(...args));`;
  writeFileSync(yarn, runtime);
  const source = `process.env.NODE_OPTIONS = '--require ${yarn}';
    require('phxqueue/testing').startServer().then(({ stop }) => stop()).then(() => console.log('stopped'));`;
  t.is(await node('--eval', source), 'stopped');
});
