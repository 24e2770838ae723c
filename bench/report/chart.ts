/** Draws the charts of the manual. */

import { whole } from '../common/output.js';
import type { Row } from '../common/row.js';
import { comparisonsOf } from './comparisons.js';

const TITLE = 'Three durable replicas of each system. Each row is scaled to its longest bar.';
const WIDTH = 860;
const LABELS_WIDTH = 330;
const VALUES_WIDTH = 170;
const BAR_HEIGHT = 14;
const WORKLOAD_GAP = 12;
const TOP = 34;
/** By the position of the system. PhxQueue comes first. */
const COLOURS = ['#2f6f9f', '#8f8f8f', '#c9c9c9'];

/** Returns an SVG chart with a bar for each system in each comparison of the `peers` benchmark. */
export function chartOf(rows: readonly Row[]): string {
  const parts: string[] = [];
  let y = TOP;
  for (const { name, values, format, is_lower_better } of comparisonsOf(rows)) {
    const scale = (WIDTH - LABELS_WIDTH - VALUES_WIDTH) / Math.max(...values.map(({ value }) => value));
    const label = is_lower_better ? `${name} (lower is better)` : name;
    parts.push(text(LABELS_WIDTH - 10, y + (values.length * BAR_HEIGHT) / 2 + 3, label, 'end'));
    for (const [position, { system, value }] of values.entries()) {
      const width = value * scale;
      const geometry = `x="${LABELS_WIDTH}" y="${y}" width="${width.toFixed(1)}" height="${BAR_HEIGHT - 2}"`;
      parts.push(`<rect ${geometry} fill="${COLOURS[position]}"/>`);
      parts.push(text(LABELS_WIDTH + width + 5, y + BAR_HEIGHT - 4, `${format(value)} ${system}`, 'start'));
      y += BAR_HEIGHT;
    }
    y += WORKLOAD_GAP;
  }
  return svg(TITLE, y, [text(LABELS_WIDTH, 18, TITLE, 'start'), ...parts]);
}

/** The measured rates at one level of load. */
export interface LoadPoint {
  readonly offered_per_s: number;
  readonly confirmed_per_s: number;
}

/** Returns an SVG chart of the confirmed against the offered load, both as multiples of the capacity. */
export function loadChartOf(points: readonly LoadPoint[], capacity_per_s: number): string {
  const [left, right, bottom] = [60, WIDTH - 30, 300];
  const shares = points.map(
    (point) => [point.offered_per_s / capacity_per_s, point.confirmed_per_s / capacity_per_s] as const,
  );
  const x_max = Math.max(2, ...shares.map(([offered]) => offered)) + 0.1;
  const y_max = Math.max(1, ...shares.map(([, confirmed]) => confirmed)) + 0.1;
  const xOf = (share: number): number => Math.round(left + ((right - left) * share) / x_max);
  const yOf = (share: number): number => Math.round(bottom - ((bottom - TOP) * share) / y_max);
  const line = (style: string, ...corners: (readonly [number, number])[]): string =>
    `<polyline points="${corners.map(([x, y]) => `${xOf(x)},${yOf(y)}`).join(' ')}" fill="none" ${style}/>`;
  const title = `Confirmed load, relative to the capacity (${whole(capacity_per_s)}/s). The dashed line is the ideal.`;
  const parts = [
    text(left, 18, title, 'start'),
    text(right, bottom + 34, 'Offered load, as a multiple of the capacity', 'end'),
  ];
  for (let x = 0; x <= x_max; x += 1) parts.push(text(xOf(x), bottom + 16, String(x), 'middle'));
  for (let y = 0; y <= y_max; y += 0.2) {
    parts.push(line(`stroke="${COLOURS[2]}"`, [0, y], [x_max, y]), text(left - 8, yOf(y) + 4, y.toFixed(1), 'end'));
  }
  return svg(title, bottom + 44, [
    ...parts,
    line(`stroke="${COLOURS[1]}" stroke-width="2" stroke-dasharray="6 4"`, [0, 0], [1, 1], [x_max, 1]),
    line(`stroke="${COLOURS[0]}" stroke-width="2"`, ...shares),
    ...shares.map(([x, y]) => `<circle cx="${xOf(x)}" cy="${yOf(y)}" r="4" fill="${COLOURS[0]}"/>`),
  ]);
}

function svg(title: string, height: number, parts: readonly string[]): string {
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${height}" font-family="sans-serif" font-size="11">`,
    `<title>${title}</title>`,
    `<rect width="${WIDTH}" height="${height}" fill="#ffffff"/>`,
    ...parts,
    '</svg>\n',
  ].join('\n');
}

function text(x: number, y: number, words: string, anchor: 'start' | 'middle' | 'end'): string {
  return `<text x="${x.toFixed(1)}" y="${y.toFixed(1)}" text-anchor="${anchor}" fill="#222222">${words}</text>`;
}
