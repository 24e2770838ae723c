/** Finds the items in the commands of an instance again, for an index that is built from the log. Makes no object for each item. */
import type { Command } from '../../paxos/replicated_log.js';
import { scanAddRequest } from '../../protocol/add_request.js';
import { itemChecksum, viewOf } from '../queue/item_checksum.js';
import { CommandKind, decodeCommand } from './command.js';

/** An item as it lies in the value of its instance. */
export interface LoggedItem {
  readonly queue_id: number;
  readonly timestamp_ms: number;
  readonly offset: number;
  readonly item_bytes: number;
  readonly checksum: number;
}

/** Shows `visit` each item in turn. The object is valid until `visit` returns. Throws what a damaged command does when it is decoded. */
export function visitLoggedItems(commands: readonly Command[], visit: (item: LoggedItem) => void): void {
  for (const { bytes, offset } of commands) {
    const command = decodeCommand(bytes);
    if (command.kind !== CommandKind.add) continue;
    const { queue_id, items } = scanAddRequest(command.body);
    const view = viewOf(command.body);
    const item = { queue_id, timestamp_ms: command.timestamp_ms, offset: 0, item_bytes: 0, checksum: 0 };
    for (let position = 0; position < items.length; position += 1) {
      const start = items.startOf(position);
      const end = items.endOf(position);
      item.offset = offset + command.body_offset + start;
      item.item_bytes = end - start;
      item.checksum = itemChecksum(view, start, end);
      visit(item);
    }
  }
}
