// The command lines of `npm test`, `npm run test:full` and `npm run soak`.
import { parseArgs } from 'node:util';

/** Reads the flags and the paths. `refuse` prints a problem with the usage, and ends the process. */
export function readArguments(usage, options) {
  const refuse = (problem) => {
    console.error(`${problem}\n${usage}`);
    process.exit(2);
  };
  try {
    const { values, positionals } = parseArgs({ options, allowPositionals: true });
    return { values, paths: positionals, refuse };
  } catch ({ message }) {
    return refuse(message);
  }
}
