/** The exported names of a build's Go client. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { buildGo } from '../../../harness/go.js';

/** The constants, variables, functions, types, fields and methods of the public packages, with their types. Needs Go. */
export async function goNames(build: string): Promise<string[]> {
  const program = await buildGo('test/compat/names/go_names');
  const { stdout } = await promisify(execFile)(program, [join(build, 'clients', 'go')]);
  return stdout.trimEnd().split(/\r?\n/);
}
