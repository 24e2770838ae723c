// Starts npm on any system.
import { basename, dirname, join } from 'node:path';

/**
 * Returns the program and the arguments that run npm with `args`. On Windows, `npm` is a batch file, which needs a shell
 * and its quoting, so Node.js runs npm's script: that of the calling npm, or the one that comes with Node.js.
 */
export function npmCommand(args) {
  if (process.platform !== 'win32') return ['npm', args];
  const caller = process.env.npm_execpath ?? '';
  const bundled = join(dirname(process.execPath), 'node_modules', 'npm', 'bin', 'npm-cli.js');
  return [process.execPath, [basename(caller) === 'npm-cli.js' ? caller : bundled, ...args]];
}
