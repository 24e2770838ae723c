/** The public names of a build's Python client. */
import { execFile, spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { CURRENT } from '../deployment.js';

/** The script needs no packages, so it does not depend on the virtual environment. */
const INTERPRETER = process.env['PHXQUEUE_PYTHON'] ?? 'python3';

/** Whether this machine has a Python that can parse the client. */
export function hasInterpreter(): boolean {
  return spawnSync(INTERPRETER, ['-c', 'import sys; assert sys.version_info >= (3, 10)']).status === 0;
}

/** The exports with their members, and the ways in which each function can be called. */
export async function pythonNames(build: string): Promise<string[]> {
  const script = join(CURRENT, 'test', 'compat', 'names', 'python_names.py');
  const { stdout } = await promisify(execFile)(INTERPRETER, [script, join(build, 'clients/python/src/phxqueue')]);
  return stdout.trimEnd().split(/\r?\n/);
}
