/** Draws the bar chart of docs/performance.md. */

import { whole } from '../common/output.js';
import { metricOf, type Row } from '../common/row.js';
import { appliesTo, GOALS } from '../common/targets.js';

const TITLE = 'Items per second, with each workload scaled to its goal';
const WIDTH = 860;
const LABELS_WIDTH = 300;
const VALUES_WIDTH = 150;
const BAR_HEIGHT = 13;
const WORKLOAD_GAP = 12;
const TOP = 42;
/** Bars are cut off at this multiple of the goal. The label still shows the full value. */
const RATIO_MAX = 2;
const COLOURS = { native: '#2f6f9f', portable: '#8ab6d6', peer: '#b9b9b9' } as const;

interface Bar {
  readonly kind: keyof typeof COLOURS;
  readonly name: string;
  readonly items_per_s: number;
}

/** Returns an SVG chart with, for each throughput goal, a bar for each engine and one for the fastest other queue. */
export function chartOf(rows: readonly Row[]): string {
  const scale = (WIDTH - LABELS_WIDTH - VALUES_WIDTH) / RATIO_MAX;
  const parts: string[] = [];
  let y = TOP;
  for (const goal of GOALS) {
    const wanted = goal.at_least?.['items_per_s'];
    const bars = rows.filter((row) => appliesTo(goal, row)).map(barOf);
    if (wanted === undefined || bars.length === 0) continue;
    const { peer } = goal;
    const all: Bar[] = [...bars, ...(peer === undefined ? [] : [{ kind: 'peer' as const, ...peer }])];
    parts.push(text(LABELS_WIDTH - 10, y + (all.length * BAR_HEIGHT) / 2 + 4, goal.name, 'end'));
    for (const { kind, name, items_per_s } of all) {
      const width = Math.min(RATIO_MAX, items_per_s / wanted) * scale;
      const geometry = `x="${LABELS_WIDTH}" y="${y}" width="${width.toFixed(1)}" height="${BAR_HEIGHT - 2}"`;
      parts.push(`<rect ${geometry} fill="${COLOURS[kind]}"/>`);
      parts.push(text(LABELS_WIDTH + width + 5, y + BAR_HEIGHT - 4, `${whole(items_per_s)}/s ${name}`, 'start'));
      y += BAR_HEIGHT;
    }
    y += WORKLOAD_GAP;
  }
  const goal_x = LABELS_WIDTH + scale;
  const line = `<line x1="${goal_x}" y1="${TOP - 6}" x2="${goal_x}" y2="${y}" stroke="#c0392b" stroke-dasharray="4 3"/>`;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${y}" font-family="sans-serif" font-size="11">`,
    `<title>${TITLE}</title>`,
    `<rect width="${WIDTH}" height="${y}" fill="#ffffff"/>`,
    text(LABELS_WIDTH, 18, TITLE, 'start'),
    text(goal_x, TOP - 10, 'goal', 'middle'),
    ...parts,
    line,
    '</svg>\n',
  ].join('\n');
}

function barOf(row: Row): Bar {
  return { kind: row.engine, name: row.engine, items_per_s: metricOf(row, 'items_per_s') ?? 0 };
}

function text(x: number, y: number, words: string, anchor: 'start' | 'middle' | 'end'): string {
  return `<text x="${x.toFixed(1)}" y="${y.toFixed(1)}" text-anchor="${anchor}" fill="#222222">${words}</text>`;
}
