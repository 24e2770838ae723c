/** The checkers of sagas and of undos name the rule that each planted bug breaks. */
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import test, { type ExecutionContext } from 'ava';
import { HAS_PYTHON, PYTHON } from '../../../../../harness/python.js';
import type * as Testing from '../../../../../src/ts/testing.js';
import { copyProject } from '../../../../support/mutants.js';
import { SEED } from '../../../../support/seeded.js';
import { TEST_TIMEOUT_MS } from '../../../../support/waiting.js';
import { findWrongEffects, type History } from '../effects.js';
import { PYTHON_MUTANTS, type PythonMutant, SAGA_MUTANTS } from '../mutants.js';
import { runSagas } from '../saga_campaign.js';
import { runTrees } from '../undos/campaign.js';
import { UNDO_MUTANTS } from '../undos/mutants.js';
import { nodeWorker } from '../worker_process.js';

const WAVES_MAX = 100;

/** The command of a Python worker that has a bug. */
function pythonWorker({ module, target, result }: PythonMutant): string[] {
  const program = `
import runpy
from phxqueue._workflows import ${module}
${module}.${target} = lambda *_: ${result}
runpy.run_path("test/system/clients/programs/worker.py", run_name="__main__")`;
  return [PYTHON, '-c', program, 'sync'];
}

/** Starts a node of a checkout, and resolves to its URL. */
async function startNodeOf(t: ExecutionContext, checkout: string): Promise<string> {
  t.timeout(10 * TEST_TIMEOUT_MS);
  const { startServer }: typeof Testing = await import(pathToFileURL(join(checkout, 'dist/src/ts/testing.js')).href);
  const server = await startServer();
  t.teardown(server.stop);
  return server.url;
}

async function assertTreesCatch(t: ExecutionContext, checkout: string, command: string[], wanted: RegExp) {
  const plan = { seed: SEED, command, has_branches: false, waves: WAVES_MAX, wanted };
  const { histories, violations } = await runTrees(t, await startNodeOf(t, checkout), plan);
  t.log(`${histories.length} waves`);
  t.true(
    violations.some((violation) => wanted.test(violation)),
    violations.join('\n'),
  );
}

async function assertCaught(t: ExecutionContext, checkout: string, command: string[], violation: RegExp) {
  const url = await startNodeOf(t, checkout);
  const isEnough = (history: History) => findWrongEffects(history).some((finding) => violation.test(finding));
  t.true(isEnough(await runSagas(t, url, { seed: SEED, command, has_branches: false, waves: WAVES_MAX, isEnough })));
}

for (const mutant of SAGA_MUTANTS) {
  test.serial(mutant.name, (t) => {
    const checkout = copyProject(t, mutant);
    return assertCaught(t, checkout, nodeWorker(checkout), mutant.violation);
  });
}

(HAS_PYTHON ? test.serial : test.serial.skip)('a lost lease fails a call in Python', (t) =>
  assertCaught(t, '.', pythonWorker(PYTHON_MUTANTS.lost_lease), /^catch without a cause:/),
);

for (const mutant of UNDO_MUTANTS) {
  test.serial(`undos: ${mutant.name}`, (t) => {
    const checkout = copyProject(t, mutant);
    return assertTreesCatch(t, checkout, nodeWorker(checkout), mutant.violation);
  });
}

(HAS_PYTHON ? test.serial : test.serial.skip)('undos: Python takes used-up attempts for a refusal', (t) =>
  assertTreesCatch(t, '.', pythonWorker(PYTHON_MUTANTS.refusal), /^undo without a cause:/),
);
