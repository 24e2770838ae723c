/** The options and the output of the commands that raise the feature level. */
import type { CommandOutput, Options } from '../common/options/command_line.js';
import type { UpgradeResult } from '../store_client/operator/upgrade.js';

/** The command-line options of an upgrade. */
export const UPGRADE_OPTIONS = {
  level: {
    type: 'integer',
    placeholder: 'N',
    description: 'The feature level to reach. By default, the highest that every replica supports.',
  },
  'dry-run': { type: 'boolean', description: 'Check whether the upgrade is possible, but change nothing.' },
} as const satisfies Options;

/** Prints the result as text. A failure goes to standard error. */
export function printUpgradeResult(
  { outcome, level, target_level, reasons }: UpgradeResult,
  output: CommandOutput,
): void {
  const summaries = {
    raised: `raised the feature level to ${level}`,
    unchanged: `the feature level is already ${level}`,
    possible: `the feature level is ${level} and can be raised to ${target_level}`,
    refused: 'the feature level was not changed:',
    incomplete: `some Paxos groups may be at feature level ${target_level} already; fix this and repeat the command:`,
  };
  const print = reasons.length === 0 ? output.print : output.printError;
  for (const line of [summaries[outcome], ...reasons.map((reason) => `  ${reason}`)]) print(line);
}
