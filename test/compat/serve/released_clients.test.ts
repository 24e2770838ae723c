/** The clients of release 0.4.0 pass that release's conformance cases against a node of this checkout. */
import { join, resolve } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { build, type Plugin } from 'esbuild';
import { HAS_PYTHON, PYTHON } from '../../../harness/python.js';
import { errorMessage } from '../../../src/ts/errors.js';
import { scratchFolder } from '../../cli/phxqueue/fixture.js';
import { Driver } from '../../clients/driver.js';
import { readCases, runCase } from '../../clients/runner.js';
import { open } from '../../sdk/client/fixture.js';
import { startCluster } from '../../serve/fixture.js';
import { fullTest } from '../../support/tiers.js';
import { loadRelease } from './released_programs.js';

/** Cases mostly wait, so several run at once. */
const LANES = 10;
const DRIVERS = join('test', 'clients', 'drivers');

/** Returns the command of a driver that uses the client of the release in a folder. */
type DriverCommand = (t: ExecutionContext, release: string) => Promise<string[]>;

/** A build has no compiled tests, so this compiles the driver, and leads its imports to the built SDK. */
const nodeDriver: DriverCommand = async (t, release) => {
  const outfile = join(scratchFolder(t), 'driver.mjs');
  const built_sdk: Plugin = {
    name: 'built SDK',
    setup: ({ onResolve }) =>
      onResolve({ filter: /\/src\/ts\// }, ({ path }) => ({
        path: resolve(release, 'dist', DRIVERS, path),
        external: true,
      })),
  };
  const entryPoints = [join(release, DRIVERS, 'node.ts')];
  await build({ entryPoints, outfile, bundle: true, platform: 'node', format: 'esm', plugins: [built_sdk] });
  return [process.execPath, outfile, 'stream'];
};

const pythonDriver: DriverCommand = async (_, release) => {
  const path = `PYTHONPATH=${join(release, 'clients', 'python', 'src')}`;
  return ['env', path, PYTHON, '-B', join(release, DRIVERS, 'python_sync.py')];
};

async function assertConforms(t: ExecutionContext, commandOf: DriverCommand): Promise<void> {
  const { folder } = await loadRelease(t, '0.4.0');
  const { url } = await startCluster(t);
  const server = { url, client: await open(t, url, { transport: 'http' }) };
  const driver = new Driver(await commandOf(t, folder));
  t.teardown(() => driver.stop());
  const cases = readCases(join(folder, 'test', 'clients', 'cases'));
  t.true(cases.some(({ title }) => title.startsWith('workflows:')));
  t.log(`${cases.length} cases`);
  const failures: string[] = [];
  const runLane = async (): Promise<void> => {
    for (let next = cases.shift(); next !== undefined; next = cases.shift()) {
      const { title } = next;
      await runCase(server, driver, next).catch((error: unknown) => failures.push(`${title}: ${errorMessage(error)}`));
    }
  };
  await Promise.all(Array.from({ length: LANES }, runLane));
  t.deepEqual(failures, []);
}

fullTest('the SDK of release 0.4.0 passes its conformance cases on a new node', (t) => assertConforms(t, nodeDriver));

(HAS_PYTHON ? fullTest : test.serial.skip)(
  'the Python client of release 0.4.0 passes its conformance cases on a new node',
  (t) => assertConforms(t, pythonDriver),
);
