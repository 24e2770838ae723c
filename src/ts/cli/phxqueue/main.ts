/** The `phxqueue` program: one command line for the server and for the clients of its HTTP API. */
import { CommanderError } from 'commander';
import { UsageError } from '../../common/command_line.js';
import { AssertionError, errorMessage, errorStack } from '../../errors.js';
import { printable, printError } from './output.js';
import { createProgram } from './program.js';

const EXIT_FAILED = 1;
const EXIT_USAGE = 2;

/** Runs the program with its command-line arguments, and sets the exit status. */
export async function main(argv: readonly string[]): Promise<void> {
  // A reader such as `head` may close the pipe early. Commands that must know it await `write`, which rejects.
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code === 'EPIPE') return;
    printError(`error: cannot write to standard output: ${error.message}`);
    process.exitCode = EXIT_FAILED;
  });
  try {
    await createProgram().parseAsync(argv, { from: 'user' });
  } catch (error) {
    process.exitCode = report(error);
  }
}

/** Prints a failure and returns its exit status. */
function report(error: unknown): number {
  // Commander has printed its own message, the help or the version.
  if (error instanceof CommanderError) return error.exitCode === 0 ? 0 : EXIT_USAGE;
  const is_bug = [AssertionError, TypeError, ReferenceError].some((kind) => error instanceof kind);
  const text = is_bug ? errorStack(error) : errorMessage(error);
  printError(`error: ${text.split('\n').map(printable).join('\n')}`);
  return error instanceof UsageError ? EXIT_USAGE : EXIT_FAILED;
}
