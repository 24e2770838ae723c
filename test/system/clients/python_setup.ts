/** What python.test.ts shares with its long cases. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { ExecutionContext } from 'ava';
import { PYTHON } from '../../../harness/python.js';
import { scratchFolder } from '../../support/folders.js';
import { sharedServer } from '../../support/node.js';
import { Run } from '../../support/processes.js';
import { pythonBlocksOf } from '../guide/snippets.js';

/** The node that the tests of a file share. */
export const url = await sharedServer();

/** Starts a program in an empty folder. */
export function start(t: ExecutionContext, code: string, python = PYTHON): Run {
  const cwd = scratchFolder(t);
  writeFileSync(join(cwd, 'hello.py'), code.replace('http://127.0.0.1:7400', url));
  const run = new Run(python, ['-u', 'hello.py'], { cwd });
  t.teardown(() => run.child.kill('SIGKILL'));
  return run;
}

/** Runs the README's program until it has handled its message, and stops it with Ctrl-C. */
export async function runFirstProgram(t: ExecutionContext, python?: string): Promise<void> {
  const [program = ''] = pythonBlocksOf('clients/python/README.md');
  const run = start(t, program, python);
  await run.prints('sending to ada@example.com\n');
  run.child.kill('SIGINT');
  t.regex((await run.ended()).stderr, /KeyboardInterrupt\n$/);
}
