/** Judges the results of a release's tests. */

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
  /** The files that did not load or did not finish. */
  readonly errors: readonly string[];
}

/** Counts the tests with an outcome. */
export function countOf({ results }: Report, wanted: Result['outcome']): number {
  return results.filter(({ outcome }) => outcome === wanted).length;
}

/** Describes each failure in a report. At least `passed_min` tests must pass, so that skipping one hides nothing. */
export function problemsOf(report: Report, passed_min: number): string[] {
  const failed = report.results.filter(({ outcome }) => outcome === 'failed');
  const problems = [...report.errors, ...failed.map(({ test, details }) => `failed: ${test}\n${details}`)];
  const passed = countOf(report, 'passed');
  if (passed < passed_min) problems.push(`too few tests passed: ${passed} instead of ${passed_min}`);
  return problems;
}
