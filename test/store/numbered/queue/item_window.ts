import { scanItem } from '../../../../src/ts/protocol/add_request.js';
import { ReadWindow, type Values } from '../../../../src/ts/store/numbered/queue/read_window.js';

/** An item to put into a `ReadWindow`, the batch of items that a Get reads at once. */
export interface StoredItem {
  readonly cursor: number;
  readonly bytes: Uint8Array;
  /** Whether the Get delivers the item. True by default. */
  readonly is_wanted?: boolean;
}

/** Builds the read window of a Get that found these items stored consecutively in one Paxos value. */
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
