/** Compares the results of a release's tests with the failures that are expected. */

/** The result of one test. */
export interface Result {
  /** The file and the title, as `FILE: TITLE`. */
  readonly test: string;
  readonly outcome: 'passed' | 'failed' | 'skipped';
  readonly details: string;
}

/** What a run of some test files has found. */
export interface Report {
  readonly results: readonly Result[];
  /** The files that did not load or did not finish. No list excuses them. */
  readonly errors: readonly string[];
}

/** What a suite must find. The keys of both lists are `FILE: TITLE`. */
export interface Expected {
  /** At least this many tests must pass. */
  readonly passed_min: number;
  /** The tests that expect a wrong result of the release, each with that result. */
  readonly corrected: Readonly<Record<string, string>>;
  /** The tests that fail just because they use something private, each with its name. */
  readonly private_names: Readonly<Record<string, string>>;
}

/** Counts the tests with an outcome. */
export function countOf({ results }: Report, wanted: Result['outcome']): number {
  return results.filter(({ outcome }) => outcome === wanted).length;
}

/** Describes each way in which a report differs from what is expected. */
export function problemsOf(report: Report, { passed_min, corrected, private_names }: Expected): string[] {
  const listed = Object.keys({ ...corrected, ...private_names });
  const failed = report.results.filter(({ outcome }) => outcome === 'failed');
  const problems = [...report.errors];
  for (const { test, details } of failed) {
    if (!listed.includes(test)) problems.push(`failed, but is not listed: ${test}\n${details}`);
  }
  for (const name of listed) {
    if (!failed.some(({ test }) => test === name)) problems.push(`is listed, but did not fail: ${name}`);
  }
  const passed = countOf(report, 'passed');
  if (passed < passed_min) problems.push(`too few tests passed: ${passed} instead of ${passed_min}`);
  return problems;
}
