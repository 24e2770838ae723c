/** Generates the tables of measured figures in the README and the manual. */
import { assert } from '../../src/ts/errors.js';
import { fixed, whole } from '../common/output.js';
import type { Report } from '../common/report.js';
import { metricOf, type Row } from '../common/row.js';
import { bareFor, GOALS, type Goal, type GoalResult, goalResults } from '../common/targets.js';
import { type Comparison, comparisonsOf, leaderOf } from './comparisons.js';

const BEGIN = '<!-- written by npm run bench -- report: -->';
const END = '<!-- end of what it writes -->';

/** Returns `page` with `parts` as the paragraphs between its markers. */
export function withGenerated(page: string, parts: readonly string[]): string {
  const [from, to] = [page.indexOf(BEGIN), page.indexOf(END)];
  assert(from !== -1 && from < to, 'the page contains both markers');
  return page.slice(0, from) + [BEGIN, ...parts.filter((part) => part !== ''), ''].join('\n\n') + page.slice(to);
}

/** Returns the paragraphs of the README: the comparison with the other queues. */
export function summaryOf({ machine, rows }: Report): string[] {
  const about = `All replicas and the client shared ${machine.processors} cores (${machine.processor}) and one disk.`;
  return [peersTable(comparisonsOf(rows)), about];
}

/** Returns the paragraphs of each page of the manual that has figures of the report, by the page's path. */
export function resultsOf({ machine, raw, rows }: Report): Record<string, string[]> {
  // Recompute `report.targets`, because an older report that `--from` loads may name its goals differently.
  const targets = goalResults(rows);
  const comparisons = comparisonsOf(rows);
  const measured = GOALS.filter(({ name }) => targets.some((each) => each.name === name));
  const about = [
    `Measured on ${machine.processors} × ${machine.processor}, Node ${machine.node}. Hardware baselines of the same run:`,
    `${whole(raw.syncs_per_s)} synced writes per second (${fixed(raw.sync_p50_ms, 2)} ms each) and ` +
      `${whole(raw.round_trips_per_s)} loopback round trips per second (${fixed(raw.round_trip_p50_ms, 3)} ms each).`,
  ].join('\n');
  const engineTable = (goals: readonly Goal[]): string =>
    table(
      ['Workload', 'Bare processes', 'native', 'portable'],
      goals.flatMap((goal) => figureRows(goal, targets, bareFor(goal, rows))),
    );
  const peer_goals = targets.filter(({ name }) => GOALS.some((goal) => goal.name === name && goal.subject === 'peers'));
  return {
    'docs/performance.md': [
      about,
      '![The workloads of the table below, as bars](performance.svg)',
      peersTable(comparisons),
      verdictOf(comparisons),
    ],
    'docs/internals/benchmarks.md': [table(['Workload', 'Goal', 'PhxQueue'], peer_goals.map(goalCells))],
    'docs/from-files/performance.md': [
      '## Producer and Consumer, by engine',
      engineTable(measured.filter(({ subject }) => subject !== 'peers' && subject !== 'footprint')),
      '## Failover and recovery',
      table(
        ['Case', 'Engine', 'Items/s', 'p50 ms', 'p99 ms'],
        rows.filter(({ subject }) => subject === 'recovery').map(rowCells),
      ),
      '## Memory of a store',
      engineTable(measured.filter(({ subject }) => subject === 'footprint')),
    ],
  };
}

function peersTable(comparisons: readonly Comparison[]): string {
  const systems = comparisons[0]?.values.map(({ system }) => system) ?? [];
  const lines = comparisons.map((comparison) => {
    const { name, values, format } = comparison;
    return [name, ...values.map((each) => boldIf(each === leaderOf(comparison), format(each.value)))];
  });
  return table(['Workload', ...systems], lines);
}

/** Names the comparisons in which another system comes first. */
function verdictOf(comparisons: readonly Comparison[]): string {
  if ((comparisons[0]?.values.length ?? 0) < 2) return 'No other queue was installed for this run.';
  const lost = comparisons.filter((comparison) => leaderOf(comparison) !== comparison.values[0]);
  if (lost.length === 0) return 'PhxQueue has the best figure in every row.';
  const lines = lost.map((comparison) => `- ${comparison.name}: ${leaderOf(comparison)?.system}`);
  return ['Another queue wins these rows:', '', ...lines].join('\n');
}

function goalCells({ name, key, goal, value, met }: GoalResult): string[] {
  const is_minimum = GOALS.some((each) => each.name === name && each.at_least?.[key] !== undefined);
  return [name, `${is_minimum ? '≥' : '≤'} ${figure(key, goal)}`, boldIf(met, figure(key, value))];
}

function boldIf(is_bold: boolean, text: string): string {
  return is_bold ? `**${text}**` : text;
}

/** Returns a row for each figure that a goal names. The page is for users, so it omits the goals. */
function figureRows(
  { name, at_least = {}, at_most = {} }: Goal,
  targets: readonly GoalResult[],
  bare: Row | undefined,
): string[][] {
  return Object.keys({ ...at_least, ...at_most }).map((key, index) => {
    const reached = (engine: string): string => {
      const found = targets.find((each) => each.name === name && each.key === key && each.engine === engine);
      return found === undefined ? '' : figure(key, found.value);
    };
    const limit = bare === undefined ? null : metricOf(bare, key);
    const bare_cell = limit === null ? '' : figure(key, limit);
    return [index === 0 ? name : '', bare_cell, reached('native'), reached('portable')];
  });
}

/** Formats a value with the unit that its key ends in. */
function figure(key: string, value: number): string {
  if (key === 'items_per_s') return `${whole(value)}/s`;
  if (key.endsWith('_percent')) return `${fixed(value, 1)} % ${words(key, '_percent')}`;
  if (key.endsWith('_mib')) return `${fixed(value, 0)} MiB`;
  if (key.endsWith('_ms')) return `${fixed(value, 2)} ms ${words(key, '_ms')}`;
  return key.includes('of_') ? `${fixed(value, 2)} × ${ratioWords(key)}` : fixed(value, 2);
}

/** Turns `p50_of_best_peer` into "best peer (p50)". */
function ratioWords(key: string): string {
  const [metric = '', base = ''] = key.split(/_?of_/);
  const name = base.replace('rabbitmq', 'RabbitMQ').replace('queue_client', '`QueueClient`');
  return name.replaceAll('_', ' ') + (metric === '' ? '' : ` (${metric})`);
}

function words(key: string, unit: string): string {
  return key.slice(0, -unit.length).replaceAll('_', ' ');
}

function rowCells(row: Row): string[] {
  const cell = (value: number | null, digits: number): string => (value === null ? '' : fixed(value, digits));
  return [
    row.case,
    row.engine,
    row.items_per_s === null ? '' : whole(row.items_per_s),
    cell(row.p50_ms, 2),
    cell(row.p99_ms, 2),
  ];
}

function table(head: readonly string[], rows: readonly (readonly string[])[]): string {
  if (rows.length === 0) return '';
  return [head, head.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |`).join('\n');
}
