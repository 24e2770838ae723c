/** What the functions of `store_tool_main` have in common. */

/** What keeps the program from doing what it was asked to: its message says what to do instead. */
export class UsageError extends Error {}

/** Exit codes of the program. */
export const STATUS = {
  /** Done, and nothing is wrong. */
  fine: 0,
  /** Not done, or something is wrong with the store. */
  problems: 1,
  /** Wrong usage or configuration: nothing was asked. */
  usage: 2,
} as const;

/** Where the lines of a function go. */
export interface ToolOutput {
  print(line: string): void;
  printError(line: string): void;
}

/** A function of the program. */
export interface ToolFunction {
  readonly name: string;
  /** One line for the list of functions. */
  readonly summary: string;
  readonly usage: string;
  /** `args` are all arguments of the program. Returns an exit code. Throws UsageError, PhxError CONFIG. */
  run(args: readonly string[], output: ToolOutput): Promise<number>;
}
