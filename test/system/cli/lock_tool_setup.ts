/** What lock_tool.test.ts shares with its long cases. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { resolve } from 'node:path';
import { text } from 'node:stream/consumers';

/** The exit code and the output of the tool. */
export interface Run {
  readonly code: unknown;
  readonly output: string;
  readonly errors: string;
}

/** Runs `lock_tool_main` to its end. */
export async function tool(...args: readonly string[]): Promise<Run> {
  const child = spawn(process.execPath, [resolve('bin/lock_tool_main'), ...args], {
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const [output, errors, [code]] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')]);
  return { code, output, errors };
}
