import type { HandledReport } from '../../protocol/messages.js';
import { cursorFromWire } from '../queue/cursors.js';
import type { HandledCounts } from './consumer_ledger.js';

/** The report of a Get; null if its sender gives none. */
export function handledCounts(report: HandledReport | undefined): HandledCounts | null {
  if (report === undefined) return null;
  const { from_cursor_id, handled, retried, dead_lettered, dropped } = report;
  return { from_cursor: cursorFromWire(from_cursor_id), handled, retried, dead_lettered, dropped };
}
