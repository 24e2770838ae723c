/** Extracts the commands and flags of a release's programs, and checks that this checkout still accepts them. */
import { readdirSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { text } from 'node:stream/consumers';
import type { Command } from 'commander';
import type * as Program from '../../../src/ts/cli/phxqueue/program.js';
import { storeTool } from '../../../src/ts/cli/store_tool.js';
import { walTool } from '../../../src/ts/cli/wal_tool.js';
import { CURRENT, type Outcome, preload, runProgram } from '../deployment.js';
import { importModule } from './sdk.js';

/**
 * No program knows this flag. Parsing fails on it, so a command line that ends with it never starts a server or changes
 * anything.
 */
const UNKNOWN_FLAG = '--no-such-flag';

/**
 * Makes a program print the options that it passes to `parseArgs`, which include those that its usage text leaves out.
 */
const PRINT_OPTIONS = `
import util from 'node:util';
import { syncBuiltinESMExports } from 'node:module';
const { parseArgs } = util;
util.parseArgs = (config) => (console.error('options ' + JSON.stringify(config.options)), parseArgs(config));
syncBuiltinESMExports();`;

/** By command line, such as `wal_tool dump`: its flags, with a sample value where they take one. */
export type Flags = Record<string, string[]>;

/** The subcommands of `phxqueue` with their aliases, arguments, flags, choices and environment variables. */
export async function commandNames(build: string): Promise<string[]> {
  const visit = (command: Command, path: string): string[] => [
    path,
    ...command.aliases().map((alias) => `${path}: alias ${alias}`),
    ...command.registeredArguments.flatMap(({ required, variadic, argChoices = [] }, index) =>
      ['', ...(required ? [] : [' is optional']), ...(variadic ? [' repeats'] : [])]
        .concat(argChoices.map((choice) => ` = ${choice}`))
        .map((fact) => `${path}: argument ${index}${fact}`),
    ),
    ...command.options.flatMap(({ long, short, required, optional, mandatory, envVar, argChoices = [] }) =>
      [
        ...(required ? [] : ['']),
        ...(required || optional ? [' VALUE'] : []),
        ...(mandatory ? [] : [' is optional']),
        ...(short === undefined ? [] : [` as ${short}`]),
        ...(envVar === undefined ? [] : [` as ${envVar}`]),
        ...argChoices.map((choice) => ` = ${choice}`),
      ].map((fact) => `${path}: ${long ?? short}${fact}`),
    ),
    ...command.commands.flatMap((child) => visit(child, `${path} ${child.name()}`)),
  ];
  const { createProgram } = await importModule<typeof Program>(build, 'cli/phxqueue/program.js');
  return visit(createProgram(), 'phxqueue');
}

/** Extracts the commands and flags of a release's programs, except `phxqueue`, which `commandNames` covers. */
export async function extractFlags(release: string): Promise<Flags> {
  const flags: Flags = {};
  for (const program of readdirSync(join(release, 'bin')).filter(
    (name) => !name.includes('.') && name !== 'phxqueue',
  )) {
    const { stdout } = await runProgram(release, program, ['--help'], tmpdir());
    const has_commands = program === 'store_tool_main' || program === 'wal_tool';
    const commands = has_commands
      ? [...stdout.matchAll(/^ {2}([a-z][a-z-]*) {2,}\S/gm)].map(([, name = '']) => [name])
      : [[]];
    // The C++ original's command syntax, which has its own flags.
    if (program === 'store_tool_main') commands.push(['-c', '1']);
    for (const command of commands) {
      const { stderr } = await runProgram(
        release,
        program,
        [...command, UNKNOWN_FLAG],
        tmpdir(),
        preload(PRINT_OPTIONS),
      );
      const printed = stderr.split('\n').findLast((line) => line.startsWith('options ')) ?? '';
      const options: Record<string, { type: string; short?: string }> = JSON.parse(printed.slice('options '.length));
      flags[[program, ...command].join(' ')] = Object.entries(options).flatMap(([name, { type, short }]) => {
        const [long_value, short_value] = type === 'string' ? ['=1', ' 1'] : ['', ''];
        return [`--${name}${long_value}`, ...(short === undefined ? [] : [`-${short}${short_value}`])];
      });
    }
  }
  return flags;
}

/**
 * Runs a program of this checkout. The two tools with many commands run in this process, which is much faster, so `cwd`
 * does not apply to them.
 */
export async function runCurrent(program: string, args: readonly string[], cwd = tmpdir()): Promise<Outcome> {
  if (program !== 'store_tool_main' && program !== 'wal_tool') return runProgram(CURRENT, program, args, cwd);
  const stream = new PassThrough();
  const stdout = text(stream);
  const errors: string[] = [];
  const print = (line: string): void => void stream.write(`${line}\n`);
  const printError = (line: string): void => void errors.push(line);
  const code = await (program === 'wal_tool'
    ? walTool(args, stream, printError)
    : storeTool(args, { print, printError }));
  stream.end();
  return { code, stdout: await stdout, stderr: errors.join('\n') };
}

/** Resolves to null if this checkout accepts a command with all these flags, and otherwise to the error message. */
export async function flagError(line: string, flags: readonly string[]): Promise<string | null> {
  const [program = '', ...command] = line.split(' ');
  const run = (given: readonly string[]) =>
    runCurrent(program, [...command, ...given.flatMap((flag) => flag.split(' '))]);
  const isHelp = (flag: string): boolean => flag === '--help' || flag === '-h';
  // The parser reports the first flag that it does not know. `UNKNOWN_FLAG` comes last, so an error about it shows that
  // all other flags were accepted.
  const probe = await run([...flags.filter((flag) => !isHelp(flag)), UNKNOWN_FLAG]);
  if (probe.code === 0 || !probe.stderr.includes(UNKNOWN_FLAG)) return probe.stderr.split('\n')[0] ?? '';
  // The commands of one program share their help flags, so checking one command per program is enough.
  if (!flags.some(isHelp) || (command.length > 0 && !['status', 'dump'].includes(command[0] ?? ''))) return null;
  const help = await run(flags.filter(isHelp));
  return help.code === 0 && help.stdout.includes(program) ? null : `no help: ${help.stderr}`;
}
