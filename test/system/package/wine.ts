/** Runs Node.js for Windows under Wine. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, existsSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { tool } from './project.js';

/** The programs that `runOnWindows` needs on the PATH. */
export const WINE_PROGRAMS = ['wine', 'micromamba'];

const RUN_MS_MAX = 900_000;
/** Wine 8 rejects the socket option that Node.js sets here. */
const PRELOAD = "require('node:net').Socket.prototype.setKeepAlive = function () { return this; };";

/** The name that a path has under Wine, whose drive Z is the root folder. */
export function windowsPath(path: string): string {
  return `Z:${resolve(path)}`.replaceAll('/', '\\');
}

/** Runs node.exe in the checkout, with further variables. Resolves to its output, and rejects if it fails. */
export async function runOnWindows(args: readonly string[], variables: NodeJS.ProcessEnv = {}): Promise<string> {
  const node = await tool('node_windows');
  const env = {
    PATH: process.env['PATH'],
    HOME: node,
    LANG: 'C.UTF-8',
    WINEPREFIX: join(node, 'wine'),
    WINEPATH: windowsPath(node),
    WINEDEBUG: '-all',
    // Wine would otherwise download .NET and a browser engine, and add entries to the desktop's menu.
    WINEDLLOVERRIDES: 'mscoree=;mshtml=;winemenubuilder.exe=',
  };
  const preload = join(env.WINEPREFIX, 'preload.cjs');
  if (!existsSync(preload)) {
    await wine(['winecfg', '-v', 'win10'], env);
    writeFileSync(preload, PRELOAD);
  }
  const NODE_OPTIONS = `--require ${JSON.stringify(windowsPath(preload))}`;
  return wine([join(node, 'node.exe'), ...args], { ...env, NODE_OPTIONS, ...variables });
}

/** The output goes through a file, because node.exe cannot use a Linux pipe. */
async function wine(args: readonly string[], env: NodeJS.ProcessEnv): Promise<string> {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-wine-'));
  const file = openSync(join(folder, 'output'), 'a');
  try {
    const child = spawn('wine', args, { env, stdio: ['ignore', file, file], timeout: RUN_MS_MAX });
    const [status] = await once(child, 'exit');
    const output = readFileSync(join(folder, 'output'), 'utf8');
    if (status !== 0) throw new Error(`wine ${args.join(' ')} ended with ${status}:\n${output}`);
    return output;
  } finally {
    closeSync(file);
    rmSync(folder, { recursive: true });
  }
}
