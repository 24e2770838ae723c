import { scanItem } from '../../../src/ts/protocol/add_request.js';
import { ReadWindow, type Values } from '../../../src/ts/store/queue/read_window.js';

export interface StoredItem {
  readonly cursor: number;
  readonly bytes: Uint8Array;
  /** Whether a Get hands it out. */
  readonly is_wanted?: boolean;
}

/** The window of a Get that found these items, one behind the other in a value. */
export function windowOf(items: readonly StoredItem[]): { window: ReadWindow; values: Values } {
  const window = new ReadWindow();
  let offset = 0;
  for (const [i, { cursor, bytes, is_wanted = true }] of items.entries()) {
    const { cursor_start, cursor_end } = scanItem(bytes);
    window.add(cursor, 0, offset, bytes.length);
    window.wanted[i] = is_wanted ? 1 : 0;
    window.cursor_starts[i] = cursor_start;
    window.cursor_ends[i] = cursor_end;
    offset += bytes.length;
  }
  return { window, values: new Map([[0, Buffer.concat(items.map(({ bytes }) => bytes))]]) };
}
