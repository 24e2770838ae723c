/** Generates the tables of docs/performance.md. */
import { assert } from '../../src/ts/errors.js';
import { fixed, whole } from '../common/output.js';
import type { Report } from '../common/report.js';
import { metricOf, type Row } from '../common/row.js';
import { appliesTo, GOALS, type Goal, type GoalResult, goalResults } from '../common/targets.js';

const BEGIN = '<!-- written by npm run bench -- report: -->';
const END = '<!-- end of what it writes -->';
/** The benchmarks that have no goals, and get a table of their own. */
const OTHER_SUBJECTS = ['recovery', 'lock'];

/** Returns `page` with the text between the markers replaced by the tables of `report`. */
export function withTables(page: string, report: Report): string {
  const [from, to] = [page.indexOf(BEGIN), page.indexOf(END)];
  assert(from !== -1 && from < to, 'the page contains both markers');
  const { machine, raw, rows } = report;
  // Recompute `report.targets`, because an older report that `--from` loads may name its goals differently.
  const targets = goalResults(rows);
  const about = [
    `Measured on ${machine.processors} × ${machine.processor}, Node ${machine.node}. Hardware baselines of the same run:`,
    `${whole(raw.syncs_per_s)} synced writes per second (${fixed(raw.sync_p50_ms, 2)} ms each) and ` +
      `${whole(raw.round_trips_per_s)} loopback round trips per second (${fixed(raw.round_trip_p50_ms, 3)} ms each).`,
  ].join('\n');
  const goals = table(
    ['Workload', 'Fastest other queue', 'Goal', 'Bare processes', 'native', 'portable'],
    GOALS.filter(({ name }) => targets.some((each) => each.name === name)).flatMap((goal) =>
      goalRows(goal, targets, bareFor(goal, rows)),
    ),
  );
  const others = table(
    ['Benchmark and case', 'Engine', 'Clients', 'Items or calls/s', 'p50 ms', 'p99 ms'],
    rows.filter(({ subject }) => OTHER_SUBJECTS.includes(subject)).map(rowCells),
  );
  const parts = [BEGIN, about, goals, 'Recovery and locks, in the same run:', others, ''];
  return page.slice(0, from) + parts.join('\n\n') + page.slice(to);
}

/** Finds the row of the `bare` benchmark that has the same workload as a goal. */
function bareFor(goal: Goal, rows: readonly Row[]): Row | undefined {
  return rows.find((row) => appliesTo({ ...goal, subject: 'bare', case: goal.bare_case ?? goal.case }, row));
}

function goalRows(
  { name, at_least = {}, at_most = {}, peer }: Goal,
  targets: readonly GoalResult[],
  bare: Row | undefined,
): string[][] {
  const limits = [
    ...Object.entries(at_least).map(([key, goal]) => ({ key, sign: '≥', goal })),
    ...Object.entries(at_most).map(([key, goal]) => ({ key, sign: '≤', goal })),
  ];
  return limits.map(({ key, sign, goal }, index) => {
    const reached = (engine: string): string => {
      const found = targets.find((each) => each.name === name && each.key === key && each.engine === engine);
      return found === undefined ? '' : `${found.met ? '**' : ''}${figure(key, found.value)}${found.met ? '**' : ''}`;
    };
    const first = index === 0;
    const best = first && peer !== undefined ? `${peer.name} ${whole(peer.items_per_s)}/s` : '';
    const limit = bare === undefined ? null : metricOf(bare, key);
    const bare_cell = limit === null ? '' : figure(key, limit);
    return [first ? name : '', best, `${sign} ${figure(key, goal)}`, bare_cell, reached('native'), reached('portable')];
  });
}

/** Formats a value with the unit that its key ends in. */
function figure(key: string, value: number): string {
  if (key === 'items_per_s') return `${whole(value)}/s`;
  if (key.endsWith('_percent')) return `${fixed(value, 1)} % ${words(key, '_percent')}`;
  if (key.endsWith('_mib')) return `${fixed(value, 0)} MiB`;
  if (key.endsWith('_ms')) return `${fixed(value, 2)} ms ${words(key, '_ms')}`;
  return fixed(value, 2);
}

function words(key: string, unit: string): string {
  return key.slice(0, -unit.length).replaceAll('_', ' ');
}

function rowCells(row: Row): string[] {
  const cell = (value: number | null, digits: number): string => (value === null ? '' : fixed(value, digits));
  return [
    `${row.subject}: ${row.case}`,
    row.engine,
    row.concurrency === 0 ? '' : String(row.concurrency),
    row.items_per_s === null ? '' : whole(row.items_per_s),
    cell(row.p50_ms, 2),
    cell(row.p99_ms, 2),
  ];
}

function table(head: readonly string[], rows: readonly (readonly string[])[]): string {
  return [head, head.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |`).join('\n');
}
