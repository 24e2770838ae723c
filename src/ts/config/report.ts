import { PhxError } from '../errors.js';

/** A spot in a configuration file: `key` is a path such as `stores[0].addrs[1].port`, empty for the file itself. */
export interface ConfigLocation {
  readonly file: string;
  readonly key: string;
}

/** Takes what is found wrong in configuration files. */
export interface Reporter {
  /** What cannot be worked with. */
  error(place: ConfigLocation, what: string, fix: string): void;
  /** What a running program can live with, but a check must not let pass: an unknown key, an id given twice. */
  strictError(place: ConfigLocation, what: string, fix: string): void;
  /** What is legal and still probably not meant. */
  warning(place: ConfigLocation, what: string, fix: string): void;
  /** Reports input that is valid here, but that the programs of the C++ original refuse or misread. */
  cppProblem?(place: ConfigLocation, what: string, fix: string): void;
}

/** Options of all functions that load a configuration file. */
export interface LoadOptions {
  /** Folder that relative paths start from; by default the working directory of the process. */
  readonly base?: string;
  /** Contents of files by their paths as given, in place of what is on the disk. */
  readonly texts?: ReadonlyMap<string, string>;
  /** Takes each warning as one line. */
  readonly onWarning?: (line: string) => void;
  /** Receives all problems instead of `onWarning`. Loading continues after an error unless the reporter throws. */
  readonly report?: Reporter;
}

/** The reporter that the options ask for; by default a `runtimeReporter`. */
export function reporterOf(options: LoadOptions): Reporter {
  return options.report ?? runtimeReporter(options.onWarning ?? (() => undefined));
}

/** The one line that says what is wrong: `file: key: what; fix`. */
export function problemLine({ file, key }: ConfigLocation, what: string, fix: string): string {
  return `${file}: ${key === '' ? '' : `${key}: `}${what}; ${fix}`.replaceAll(/\s*[\r\n]+\s*/g, ' ');
}

/** The PhxError CONFIG of a problem. */
export function configError(place: ConfigLocation, what: string, fix: string): PhxError {
  return new PhxError('CONFIG', problemLine(place, what, fix));
}

/** For programs that run: the first error throws PhxError CONFIG, everything else goes to `onWarning` as one line. */
export function runtimeReporter(onWarning: (line: string) => void): Reporter {
  const warn = (place: ConfigLocation, what: string, fix: string): void => onWarning(problemLine(place, what, fix));
  return {
    error: (place, what, fix) => {
      throw configError(place, what, fix);
    },
    strictError: warn,
    warning: warn,
  };
}

/** Ignores every problem, for a trial reading. */
export const SILENT_REPORTER: Reporter = { error: () => {}, strictError: () => {}, warning: () => {} };

/** For the check: collects everything and never throws. */
export class StrictReporter implements Reporter {
  readonly errors: string[] = [];
  readonly warnings: string[] = [];
  readonly cpp_problems: string[] = [];

  error(place: ConfigLocation, what: string, fix: string): void {
    this.errors.push(problemLine(place, what, fix));
  }

  strictError(place: ConfigLocation, what: string, fix: string): void {
    this.error(place, what, fix);
  }

  warning(place: ConfigLocation, what: string, fix: string): void {
    this.warnings.push(problemLine(place, what, fix));
  }

  cppProblem(place: ConfigLocation, what: string, fix: string): void {
    this.cpp_problems.push(problemLine(place, what, fix));
  }
}
