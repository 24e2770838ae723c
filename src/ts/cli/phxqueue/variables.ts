/** The rules for `PHXQUEUE_*` variables: a flag always beats a variable, and a value is cleaned before it is parsed. */
import type { Command, Option } from 'commander';
import { cleanPath, cleanValue } from '../../common/options/typed_values.js';
import { printWarning } from './output.js';

/** If one of these is empty, its default would select another node's data or another cluster. It is refused instead. */
const NEVER_UNSET = ['PHXQUEUE_DATA', 'PHXQUEUE_URL'];

/** Cleans the variables of a command and its subcommands in place, because commander reads `process.env` itself. */
export function cleanVariables(command: Command): void {
  for (const option of command.options) {
    const name = option.envVar ?? '';
    const typed = process.env[name];
    if (typed === undefined) continue;
    const value = cleanedFor(option, typed);
    // Deployment templates produce empty variables.
    if (value === '' && !NEVER_UNSET.includes(name)) delete process.env[name];
    else process.env[name] = value;
  }
  command.commands.forEach(cleanVariables);
}

function cleanedFor(option: Option, typed: string): string {
  if (option.parseArg === parseDataFolder) return typed;
  if (option.flags.endsWith('<file>')) return cleanPath(typed);
  return option.argChoices === undefined ? cleanValue(typed) : cleanValue(typed).toLowerCase();
}

/** Parses `--data` or its variable. It warns of stray characters, which other tools take as part of the name. */
export function parseDataFolder(typed: string): string {
  const path = cleanPath(typed);
  const cleaned = cleanValue(typed);
  if (cleaned === typed || cleaned === '') return path;
  const [given, plain] = [JSON.stringify(typed), JSON.stringify(cleaned)];
  printWarning(
    path === typed
      ? `using the data folder ${given}, which exists under exactly this name; if you meant ${plain}, correct the setting`
      : `reading the data folder ${given} as ${plain}; correct the setting`,
  );
  return path;
}

/**
 * Declares two sets of options, by their attribute names, that are alternative ways to say one thing. A flag of one set
 * then cancels the variables of the other.
 */
export function addAlternatives(command: Command, one: readonly string[], other: readonly string[]): Command {
  const withSource = (names: readonly string[], source: string): string[] =>
    names.filter((name) => command.getOptionValueSource(name) === source);
  const cancel = (flags: readonly string[], variables: readonly string[]): void => {
    if (withSource(flags, 'cli').length === 0) return;
    for (const name of withSource(variables, 'env')) command.setOptionValue(name, undefined);
  };
  return command.hook('preAction', () => {
    cancel(one, other);
    cancel(other, one);
  });
}
