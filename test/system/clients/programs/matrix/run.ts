/** Runs the matrix on any worker: `node run.js WORKER_FILE [ARGUMENT]…`. It exits with 0 if every ledger is right. */
import { PYTHON } from '../../../../../harness/python.js';
import { startServer } from '../../../../../src/ts/testing.js';
import { findFaults, runMatrix } from './matrix.js';

const [file, ...args] = process.argv.slice(2);
if (file === undefined) {
  console.error('usage: node run.js WORKER_FILE [ARGUMENT]...');
  process.exit(2);
}
const server = await startServer();
try {
  const orders = await runMatrix(server.url, [file.endsWith('.py') ? PYTHON : process.execPath, file, ...args]);
  const faults = findFaults(orders);
  console.log([...faults, `${orders.length - faults.length} of ${orders.length} cases are right`].join('\n'));
  process.exitCode = faults.length === 0 ? 0 : 1;
} finally {
  await server.stop();
}
