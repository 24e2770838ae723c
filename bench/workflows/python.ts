/** Workflows of five steps with and without undos, in an asyncio worker of the Python client on one node. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { PYTHON } from '../../harness/python.js';
import { ServeCluster } from '../../harness/serve_cluster.js';
import { withCleanup } from '../common/cleanup.js';

/** The workflows per second of each round, as rounds.py prints them. */
export interface PythonRates {
  readonly with_undos: number[];
  readonly without_undos: number[];
}

/** Runs `count` workflows of each kind in each round, `concurrency` at a time. */
export async function measurePython(rounds: number, count: number, concurrency: number): Promise<PythonRates> {
  const node = await ServeCluster.start({});
  const args = ['bench/workflows/rounds.py', node.url, ...[rounds, count, concurrency].map(String)];
  const run = async (): Promise<PythonRates> => JSON.parse((await promisify(execFile)(PYTHON, args)).stdout);
  return withCleanup(() => node.close(), run);
}
