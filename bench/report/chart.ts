/** Draws the bar chart of docs/performance.md. */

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
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${y}" font-family="sans-serif" font-size="11">`,
    `<title>${TITLE}</title>`,
    `<rect width="${WIDTH}" height="${y}" fill="#ffffff"/>`,
    text(LABELS_WIDTH, 18, TITLE, 'start'),
    ...parts,
    '</svg>\n',
  ].join('\n');
}

function text(x: number, y: number, words: string, anchor: 'start' | 'end'): string {
  return `<text x="${x.toFixed(1)}" y="${y.toFixed(1)}" text-anchor="${anchor}" fill="#222222">${words}</text>`;
}
