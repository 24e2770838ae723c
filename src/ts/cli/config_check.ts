/** `config_check_main`: checks a configuration file and everything that it names. */

import { parseArgs } from 'node:util';
import { type CheckResult, checkConfig } from '../config/check.js';
import { problemLine } from '../config/report.js';
import { errorMessage } from '../errors.js';
import { lopsidedSplits, queuesAtMost } from './queue_split.js';

const usage = `Usage: config_check_main -f <configuration file> [-d] [--cpp]

Checks the file and all files that it names; paths are relative to the working directory. Stricter than the servers are:
an unknown key is an error here.

  -f <path>   a global file such as etc/globalconfig.conf, the file of a store, lock server, scheduler or consumer,
              or a tool's client file; -c <path> does the same
  -d          also print the values as they are understood, and note where the C++ original would read them differently
  --cpp       treat those differences as errors, for files that programs of the C++ original read too
  --help      print this text

Prints every problem on a line of its own. Exit status: 0 fine (warnings are no failure), 1 something is wrong.
`;

interface Arguments {
  /** Null: print the usage. */
  readonly file: string | null;
  readonly details: boolean;
  readonly cpp: boolean;
}

/** The program: returns its exit status. */
export function configCheck(
  args: readonly string[],
  print: (line: string) => void,
  printError: (line: string) => void,
): number {
  const options = parse(args);
  if (typeof options === 'string') {
    printError(`config_check_main: ${options}`);
    printError(usage.trimEnd());
    return 1;
  }
  const { file, details, cpp } = options;
  if (file === null) {
    print(usage.trimEnd());
    return 0;
  }
  const result = checkConfig(file);
  const cpp_lines = [...result.cpp_problems, ...tooFewProcesses(file, result)].map((line) => `C++ original: ${line}`);
  const errors = [...result.errors, ...(cpp ? cpp_lines : [])];
  for (const line of [...result.warnings, ...result.topics.flatMap(lopsidedSplits)]) printError(`warning: ${line}`);
  for (const line of errors) printError(line);
  if (details) {
    for (const line of [...result.checked, ...result.values]) print(line);
    if (!cpp) for (const line of cpp_lines) print(`note: ${line}`);
    print(errors.length === 0 ? `${file}: fine` : `${file}: ${errors.length} problems`);
  }
  return errors.length === 0 ? 0 : 1;
}

/** A consumer of the C++ original serves one queue per process and leaves the rest unserved. */
function tooFewProcesses(file: string, { consumer }: CheckResult): string[] {
  if (consumer === undefined) return [];
  const queues = queuesAtMost(consumer.files, consumer.own);
  if (queues <= consumer.cpp_nproc) return [];
  const what = `only ${consumer.cpp_nproc} of up to ${queues} queues would be served, one per process`;
  const fix = `give ${queues}, and limit the workers of this project's consumer with workers_max`;
  return [problemLine({ file, key: 'consumer.nproc' }, what, fix)];
}

/** Returns the arguments, or a message that says what is wrong with them. */
function parse(args: readonly string[]): Arguments | string {
  try {
    const { values } = parseArgs({
      args: [...args],
      options: {
        file: { type: 'string', short: 'f' },
        conf: { type: 'string', short: 'c' },
        cpp: { type: 'boolean' },
        details: { type: 'boolean', short: 'd' },
        help: { type: 'boolean', short: 'h' },
      },
    });
    if (args.length === 0 || values.help === true) return { file: null, details: false, cpp: false };
    if (values.file !== undefined && values.conf !== undefined) return 'one file at a time: give -f or -c';
    const file = values.file ?? values.conf;
    if (file === undefined) return 'no file is given: add -f <path>';
    return { file, details: values.details === true, cpp: values.cpp === true };
  } catch (cause) {
    return errorMessage(cause);
  }
}

/** Runs the program with the arguments of the command line, and leaves its exit status. */
export function main(args: readonly string[]): void {
  process.exitCode = configCheck(
    args,
    (line) => console.log(line),
    (line) => console.error(line),
  );
}
