#!/usr/bin/env node
// The command that npm installs. On Windows, npm starts the program of the first line, so that cannot be a shell.
import { launch } from './launch.mjs';

/** The options that the script `phxqueue` gives to each server. */
const V8_OPTIONS = new Map([
  ['serve', '--max-semi-space-size=8 --heap-growing-percent=70 --v8-pool-size=1 --no-allocation-site-pretenuring'],
  ['store', '--max-semi-space-size=4 --heap-growing-percent=200 --v8-pool-size=1'],
  ['lock', '--max-semi-space-size=8'],
]);
/** The options that still take effect once V8 has started. */
const LATE_OPTION = /heap-growing|pretenuring/;

const options = V8_OPTIONS.get(process.argv[2])?.split(' ');
// A process that has options got them from its caller, or from the `execve` below.
if (options !== undefined && process.execArgv.length === 0) {
  // `execve` exists from Node.js 22.15 on. It keeps the process id, but would close the channel to a parent.
  if (process.platform !== 'win32' && !process.connected) {
    process.execve?.(process.execPath, [process.argv0, ...options, ...process.argv.slice(1)], process.env);
  }
  const { setFlagsFromString } = await import('node:v8');
  for (const option of options) if (LATE_OPTION.test(option)) setFlagsFromString(option);
}

await launch('cli/phxqueue/main.js');
