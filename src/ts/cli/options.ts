/** Options and output helpers that several tools share. */
import type { CommandOutput, Option } from '../common/command_line.js';

/** The `-f` option of every tool that reads the global configuration. */
export const CONFIG_OPTION = {
  type: 'string',
  short: 'f',
  placeholder: 'FILE',
  default: './etc/globalconfig.conf',
  description: 'The global configuration file.',
} as const satisfies Option;

/** Returns options for a configuration loader that print its warnings to standard error. */
export function printWarnings({ printError }: CommandOutput): { onWarning: (line: string) => void } {
  return { onWarning: (line) => printError(`warning: ${line}`) };
}
