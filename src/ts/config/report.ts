/** Reporting of problems in configuration files: servers stop at the first error, the checker collects all. */
import { PhxError } from '../errors.js';

/**
 * A location in a configuration file. `key` is a path such as `stores[0].addrs[1].port`, or empty for the whole file.
 */
export interface ConfigLocation {
  readonly file: string;
  readonly key: string;
}

/** Receives the problems found in configuration files, each with a suggested fix. */
export interface Reporter {
  /** Reports a problem that makes the configuration unusable. */
  error(location: ConfigLocation, problem: string, fix: string): void;
  /** Reports a problem that is an error for `checkConfig` but only a warning at run time, such as an unknown key. */
  strictError(location: ConfigLocation, problem: string, fix: string): void;
  /** Reports a setting that is legal but probably unintended. */
  warning(location: ConfigLocation, problem: string, fix: string): void;
  /** Reports input that is valid here, but that the programs of the C++ original refuse or misread. */
  cppProblem?(location: ConfigLocation, problem: string, fix: string): void;
}

/** Options of all functions that load a configuration file. */
export interface LoadOptions {
  /** Folder that relative paths start from; by default the working directory of the process. */
  readonly base?: string;
  /** File contents to use instead of reading the disk, by their paths as written. */
  readonly texts?: ReadonlyMap<string, string>;
  /** Receives each warning as one line. */
  readonly onWarning?: (line: string) => void;
  /** Receives all problems instead of `onWarning`. Loading continues after an error unless the reporter throws. */
  readonly report?: Reporter;
}

/** Returns `options.report`, or else a `runtimeReporter` that warns through `options.onWarning`. */
export function reporterOf(options: LoadOptions): Reporter {
  return options.report ?? runtimeReporter(options.onWarning ?? (() => undefined));
}

/** Formats a problem as one line: `file: key: problem; fix`. */
export function problemLine({ file, key }: ConfigLocation, problem: string, fix: string): string {
  return `${file}: ${key === '' ? '' : `${key}: `}${problem}; ${fix}`.replaceAll(/\s*[\r\n]+\s*/g, ' ');
}

/** Creates the PhxError CONFIG for a problem. */
export function configError(location: ConfigLocation, problem: string, fix: string): PhxError {
  return new PhxError('CONFIG', problemLine(location, problem, fix));
}

/** The reporter of servers and clients. It throws PhxError CONFIG for an error and passes the rest to `onWarning`. */
export function runtimeReporter(onWarning: (line: string) => void): Reporter {
  const warn = (location: ConfigLocation, problem: string, fix: string): void =>
    onWarning(problemLine(location, problem, fix));
  return {
    error: (location, problem, fix) => {
      throw configError(location, problem, fix);
    },
    strictError: warn,
    warning: warn,
  };
}

/** Ignores every problem. Use it to read a file whose problems are reported elsewhere or do not matter. */
export const SILENT_REPORTER: Reporter = { error: () => {}, strictError: () => {}, warning: () => {} };

/** The reporter of `checkConfig`. It collects all problems and never throws. */
export class StrictReporter implements Reporter {
  readonly errors: string[] = [];
  readonly warnings: string[] = [];
  readonly cpp_problems: string[] = [];

  error(location: ConfigLocation, problem: string, fix: string): void {
    this.errors.push(problemLine(location, problem, fix));
  }

  strictError(location: ConfigLocation, problem: string, fix: string): void {
    this.error(location, problem, fix);
  }

  warning(location: ConfigLocation, problem: string, fix: string): void {
    this.warnings.push(problemLine(location, problem, fix));
  }

  cppProblem(location: ConfigLocation, problem: string, fix: string): void {
    this.cpp_problems.push(problemLine(location, problem, fix));
  }
}
