/** The options, exit codes and setup that all subcommands of `store_tool_main` share. */
import {
  type Command,
  type CommandOutput,
  type Options,
  type Parsed,
  runCommand,
} from '../../common/options/command_line.js';
import { CONFIG_OPTION, TLS_OPTIONS } from '../options.js';
import { Target } from './target.js';

/** The command succeeded and found no problem. */
export const EXIT_OK = 0;
/** The command failed, or found a problem with the store. */
export const EXIT_FAILED = 1;
/** The arguments or the configuration are invalid; the tool sent no request. */
export const EXIT_USAGE = 2;
/** The description of `EXIT_USAGE` in the help text. */
export const USAGE_EXIT_CODES = { [EXIT_USAGE]: 'The arguments or the configuration are invalid.' };

/** The options that select the store. */
export const TARGET_OPTIONS = {
  config: CONFIG_OPTION,
  topic: { type: 'string', placeholder: 'NAME', description: 'The topic. Required if there are several.' },
  store: { type: 'string', placeholder: 'ID', description: 'The store. Required if the topic has several.' },
  ...TLS_OPTIONS,
} as const satisfies Options;

/** The `--json` option of a subcommand that prints only text. Every subcommand accepts the flag. */
export const IGNORED_JSON_OPTION = { type: 'boolean', description: 'Ignored: this command prints only text.' } as const;

/** A subcommand of `store_tool_main`. */
export interface Subcommand extends Command {
  /** Runs with all arguments of the program, including the subcommand's name. Resolves to the exit code. */
  run(args: readonly string[], output: CommandOutput): Promise<number>;
}

/** The input of a subcommand. `positionals` excludes the subcommand's name. */
export interface Context<O extends Options> extends Parsed<O>, CommandOutput {
  readonly target: Target;
}

/**
 * Builds a subcommand from `table` (its options and help text) and `action`. The action gets a `Target`, the selected
 * store with an RPC client, which is closed afterwards. Surplus positional arguments are ignored unless the table sets
 * `arguments_max`. A command that changes data must set it, so that a mistyped command fails.
 */
export function defineSubcommand<const O extends Options>(
  table: Omit<Command<O>, 'usage_exit_code'>,
  action: (context: Context<O>) => Promise<number>,
): Subcommand {
  const command: Command<O & typeof TARGET_OPTIONS> = {
    ...table,
    name: `store_tool_main ${table.name}`,
    arguments_max: 1 + (table.arguments_max ?? Number.POSITIVE_INFINITY),
    options: { ...table.options, ...TARGET_OPTIONS },
    exit_codes: { ...table.exit_codes, ...USAGE_EXIT_CODES },
    usage_exit_code: EXIT_USAGE,
  };
  const run: Subcommand['run'] = (args, output) =>
    runCommand(command, args, output, async ({ values, positionals }) => {
      const target = new Target(values, output);
      try {
        return await action({ values, positionals: positionals.slice(1), target, ...output });
      } finally {
        await target.client.close();
      }
    });
  return { run, ...command };
}
