/** `store_tool_main`: asks the replicas of a store about it, and changes it for operators. docs/operations.md shows how. */
import { parseArgs } from 'node:util';
import { PhxError } from '../errors.js';
import { deadLetters } from './store_tool/dead_letters.js';
import { ping } from './store_tool/echo.js';
import { masters } from './store_tool/masters.js';
import { members } from './store_tool/members.js';
import { peek } from './store_tool/peek.js';
import { ECHO_USAGE, echo } from './store_tool/phx_echo.js';
import { queues } from './store_tool/queues.js';
import { reconcileFunction } from './store_tool/reconcile.js';
import { replayFunction } from './store_tool/replay.js';
import { resetFencesFunction } from './store_tool/reset_fences.js';
import { status } from './store_tool/status.js';
import { TARGET_USAGE, target_options } from './store_tool/target.js';
import { STATUS, type ToolFunction, type ToolOutput, UsageError } from './store_tool/tool.js';
import { handOver } from './store_tool/transfer_leadership.js';
import { upgradeFunction } from './store_tool/upgrade.js';

const FUNCTIONS: readonly ToolFunction[] = [
  status,
  masters,
  queues,
  peek,
  reconcileFunction,
  replayFunction,
  resetFencesFunction,
  deadLetters,
  handOver,
  members,
  upgradeFunction,
  ping,
];

const USAGE = `Usage: store_tool_main [-f FILE] FUNCTION [arguments]
       store_tool_main FUNCTION --help

${FUNCTIONS.map(({ name, summary }) => `  ${name.padEnd(18)}  ${summary}`).join('\n')}

Options of all functions:
${TARGET_USAGE}

${ECHO_USAGE}

Exit status: 0 done, and nothing is wrong; 1 not done, or something is wrong; 2 wrong usage or configuration.`;

/** The program: returns its exit status. */
export async function storeTool(args: readonly string[], output: ToolOutput): Promise<number> {
  try {
    if (args.includes('-c')) return await echo(args, output);
    const { positionals, values } = parseArgs({
      args: [...args],
      options: target_options,
      allowPositionals: true,
      strict: false,
    });
    const [name] = positionals;
    const wanted = FUNCTIONS.find((candidate) => candidate.name === name);
    if (name === undefined && values['help'] === true) {
      output.print(USAGE);
      return STATUS.fine;
    }
    const names = FUNCTIONS.map((candidate) => candidate.name).join(', ');
    if (wanted === undefined) {
      throw new UsageError(`${name === undefined ? 'no function is named' : `${name} is no function`}: use ${names}`);
    }
    if (values['help'] === true) {
      output.print(wanted.usage);
      return STATUS.fine;
    }
    return await wanted.run(args, output);
  } catch (error) {
    if (!(error instanceof UsageError || (error instanceof PhxError && error.code === 'CONFIG'))) throw error;
    output.printError(`store_tool_main: ${error.message}`);
    if (error instanceof UsageError) output.printError('see store_tool_main --help');
    return STATUS.usage;
  }
}

/** Runs the program with the arguments of the command line, and leaves its exit status. */
export async function main(args: readonly string[]): Promise<void> {
  process.exitCode = await storeTool(args, {
    print: (line) => console.log(line),
    printError: (line) => console.error(line),
  });
}
