/** What an event returns, and the targets by which it is judged. */
import type { Target } from '../common/output.js';
import type { LoadPoint } from '../report/chart.js';
import type { Day } from './day.js';
import type { Impact } from './steady_load.js';

/** A target that must hold throughout an event applies to every window of this length. */
export const WINDOW_S = 10;

/** The result of an event. */
export interface Verdict {
  readonly impact: Impact;
  /** Is called after `Day.finish`, when every send has its outcome. */
  readonly targets: () => Target[];
  /** Figures without a target. */
  readonly details?: Readonly<Record<string, number>>;
  readonly points?: readonly LoadPoint[];
}

/** Compares a value with its bound. NaN meets no target. */
export function target(name: string, value: number, relation: '<' | '<=' | '=' | '>=' | '>', bound: number): Target {
  const results = {
    '<': value < bound,
    '<=': value <= bound,
    '=': value === bound,
    '>=': value >= bound,
    '>': value > bound,
  };
  return {
    name: `${name} ${relation} ${bound}`,
    met: results[relation],
    worst: value,
    detail: String(Number(value.toFixed(3))),
  };
}

/** Met if every send to every queue was confirmed. */
export function noFailedSend({ audit }: Day): Target {
  return target(
    'failed sends',
    Object.values(audit.failures).reduce((sum, count) => sum + count, 0),
    '=',
    0,
  );
}
