/** Warns of flags that have no effect. They are no errors, because scripts for earlier releases may pass them. */
import { isDeepStrictEqual } from 'node:util';
import type { Command, Option } from 'commander';
import { printWarning } from './output.js';

/** Warns of each of these flags that is on the command line. A variable may be meant for other commands. */
export function warnIfGiven(command: Command, flags: readonly string[], reason: string): void {
  for (const option of command.options) {
    const is_given = command.getOptionValueSource(option.attributeName()) === 'cli';
    if (is_given && flags.includes(option.long ?? '')) printWarning(`${option.long} is ignored, because ${reason}`);
  }
}

/** Makes a command and its subcommands warn if a repetition of a flag replaces its earlier value. */
export function warnOfRepeatedFlags(command: Command): void {
  for (const option of command.options.filter(({ required, optional }) => required || optional)) {
    let earlier: unknown;
    // Commander's own listener has stored the value by then.
    command.on(`option:${option.name()}`, (text: string) => {
      const value: unknown = command.getOptionValue(option.attributeName());
      if (earlier !== undefined && !isDeepStrictEqual(earlier, value) && isOnlyValue(option, text, value))
        printWarning(`${option.long} is given twice, so its earlier value is ignored`);
      earlier = value;
    });
  }
  command.commands.forEach(warnOfRepeatedFlags);
}

/** Whether a flag's value comes from this text alone. A flag that collects its values keeps the earlier ones. */
function isOnlyValue({ parseArg }: Option, text: string, value: unknown): boolean {
  return Array.isArray(value) ? isDeepStrictEqual(parseArg?.(text, undefined), value) : typeof value !== 'object';
}
