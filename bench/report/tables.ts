/** The part of docs/performance.md that a report writes. */
import { assert } from '../../src/ts/errors.js';
import type { Report } from '../common/report.js';
import { figureOf, type Row } from '../common/row.js';
import { concerns, GOALS, type Goal, type Reached } from '../common/targets.js';
import { fixed, whole } from '../storage/report.js';

const BEGIN = '<!-- written by npm run bench -- report: -->';
const END = '<!-- end of what it writes -->';

/** The page with the tables of this report in place of those that it had. */
export function withTables(page: string, report: Report): string {
  const [from, to] = [page.indexOf(BEGIN), page.indexOf(END)];
  assert(from !== -1 && from < to, 'the page has a place for the tables');
  const { machine, raw, rows, targets } = report;
  const about = [
    `Measured on ${machine.processors} × ${machine.processor}, Node ${machine.node}. Raw, in the same run: ${whole(raw.syncs_per_s)}`,
    `writes with a sync a second (${fixed(raw.sync_p50_ms, 2)} ms), ${whole(raw.round_trips_per_s)} round trips over loopback`,
    `(${fixed(raw.round_trip_p50_ms, 3)} ms).`,
  ].join('\n');
  const goals = table(
    ['Work', 'Best durable peer', 'Goal', 'Bare processes', 'native', 'portable'],
    GOALS.filter(({ name }) => targets.some((each) => each.name === name)).flatMap((goal) =>
      goalRows(goal, targets, bareFor(goal, rows)),
    ),
  );
  const all = table(
    [
      'Subject and case',
      'Engine',
      'Bytes',
      'At a time',
      'Items/s',
      'p50 ms',
      'p99 ms',
      'CPU-s a million: stores',
      'clients',
      'Stolen %',
    ],
    rows.map(rowCells),
  );
  const parts = [BEGIN, about, goals, 'All that was measured in this run:', all, ''];
  return page.slice(0, from) + parts.join('\n\n') + page.slice(to);
}

/** What three processes reached that do nothing but to pass the same bytes on and to sync them. */
function bareFor(goal: Goal, rows: readonly Row[]): Row | undefined {
  return rows.find((row) => concerns({ ...goal, subject: 'bare', case: goal.bare_case ?? goal.case }, row));
}

function goalRows(
  { name, at_least = {}, at_most = {}, peer }: Goal,
  targets: readonly Reached[],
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
    const limit = bare === undefined ? null : figureOf(bare, key);
    const bare_cell = limit === null ? '' : figure(key, limit);
    return [first ? name : '', best, `${sign} ${figure(key, goal)}`, bare_cell, reached('native'), reached('portable')];
  });
}

/** With the unit that its name ends in. */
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
    String(row.payload_bytes),
    row.concurrency === 0 ? '' : String(row.concurrency),
    row.items_per_s === null ? '' : whole(row.items_per_s),
    cell(row.p50_ms, 2),
    cell(row.p99_ms, 2),
    cell(row.store_cpu_s_per_million, 1),
    cell(row.client_cpu_s_per_million, 1),
    cell(row.stolen_percent, 1),
  ];
}

function table(head: readonly string[], rows: readonly (readonly string[])[]): string {
  return [head, head.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |`).join('\n');
}
