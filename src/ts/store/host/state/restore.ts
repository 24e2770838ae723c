import { viewOf } from '../../../common/encoding/data_view.js';
import { PhxError } from '../../../errors.js';
import type { Command } from '../../../paxos/replicated_log.js';
import { scanAddRequest } from '../../../protocol/add_request.js';
import type { QueueState } from '../../numbered/queue/queue_state.js';
import { RunningDigest } from '../../shared/digest.js';
import { itemChecksum } from '../../shared/item_checksum.js';
import { wallMsOf } from '../partitions/command_format.js';
import { CommandKind, decodeCommand } from './command.js';
import { skipGaps } from './cursor_gaps.js';
import { GroupState } from './group_state.js';
import { decodeRetention, decodeSnapshot, type GroupRetention } from './snapshot.js';

/** An item inside the value of a Paxos instance. */
interface LoggedItem {
  readonly queue_id: number;
  readonly timestamp_ms: number;
  readonly offset: number;
  readonly item_bytes: number;
  readonly checksum: number;
}

/**
 * Builds the state of a Paxos group from a checkpoint. A checkpoint holds no queue indexes, so `reindex` rebuilds them
 * from the retained part of the log. The methods throw LOG_CORRUPT if the log does not match the checkpoint.
 */
export class GroupRestore {
  readonly state: GroupState;
  readonly #retention: GroupRetention;
  /** Each queue with the digest of its items up to the last one reindexed. */
  readonly #queues = new Map<number, { readonly queue: QueueState; readonly digest: RunningDigest }>();
  /** Cursor of the next item in the log, or null until the first retained instance has been read. */
  #next_cursor: number | null = null;

  constructor(group: number, snapshot: Uint8Array, retention: Uint8Array) {
    const { last_cursor, queues, features } = decodeSnapshot(snapshot);
    this.#retention = decodeRetention(retention);
    const { first_cursors, digests, skipped } = this.#retention;
    this.state = new GroupState(group, features, skipped);
    this.state.last_cursor = last_cursor;
    for (const { queue_id, added_items, added_bytes, last_cursor: newest, cursors } of queues) {
      const oldest = first_cursors.get(queue_id);
      const queue = this.state.addQueue(queue_id, oldest === undefined ? newest : oldest - 1);
      queue.added_items = added_items;
      queue.added_bytes = added_bytes;
      for (const [consumer_group, prev] of cursors) queue.cursors.applyPrev(consumer_group, prev);
      features.audits.restoreLedger(queue);
      this.#queues.set(queue_id, { queue, digest: new RunningDigest(digests.get(queue_id)) });
    }
  }

  /** Adds the retained items of one instance to the indexes. Instances must come in ascending order without gaps. */
  reindex(instance: number, commands: readonly Command[]): void {
    const { first, first_cursors, skipped } = this.#retention;
    const has_items = first !== null && instance >= first.instance;
    if (this.state.features.partitions.count > 0) this.#noteOtherBytes(instance, commands, has_items);
    if (!has_items) return;
    let cursor = this.#next_cursor ?? first.cursor;
    if (this.#next_cursor === null) {
      // The first retained item may be in the middle of its instance: count back to the instance's first cursor.
      visitLoggedItems(commands, ({ offset }) => {
        if (offset < first.offset && !skipped.has(instance, offset)) cursor -= 1;
      });
    }
    visitLoggedItems(commands, ({ queue_id, offset, item_bytes, checksum, timestamp_ms }) => {
      if (skipped.has(instance, offset)) return;
      // Rebuild the timeline: the append times and sizes by which retention limits the history.
      this.state.timeline.note(instance, timestamp_ms, item_bytes);
      const oldest = first_cursors.get(queue_id) ?? Number.POSITIVE_INFINITY;
      if (cursor >= oldest) {
        const found = this.#queues.get(queue_id);
        if (found === undefined) {
          throw new PhxError(
            'LOG_CORRUPT',
            `a checkpoint retains items of queue ${queue_id}, which its snapshot lacks`,
          );
        }
        const { queue, digest } = found;
        if (queue.ledger.restartsDigestAt(cursor)) digest.set({ items: queue.ledger.since_items, a: 0, b: 0 });
        queue.index.append(cursor, instance, offset, item_bytes, checksum, digest);
        digest.add(cursor, checksum);
      }
      cursor += 1;
    });
    this.#next_cursor = skipGaps(this.state.features.cursor_gaps, cursor);
  }

  /** Adds to the timeline the log space that `reindex` does not count item by item. Carrying forward depends on it. */
  #noteOtherBytes(instance: number, commands: readonly Command[], has_items: boolean): void {
    for (const { bytes } of commands) {
      // A backlog can have millions of commands, so a start does not decode them.
      if (bytes[0] === CommandKind.partition) this.state.timeline.note(instance, wallMsOf(bytes), bytes.length);
      else if (!has_items) {
        const command = decodeCommand(bytes);
        if (command.kind === CommandKind.add) this.state.timeline.note(instance, command.timestamp_ms, bytes.length);
      }
    }
  }

  /** Checks that every item was found, and returns the complete state. */
  finish(): GroupState {
    const { id, last_cursor, queues } = this.state;
    if (this.#retention.first !== null && this.#next_cursor !== last_cursor + 1) {
      throw new PhxError('LOG_CORRUPT', `group ${id}: the log does not hold the items that its checkpoint counted`);
    }
    for (const { ledger } of queues) ledger.restored();
    return this.state;
  }
}

/** Calls `visit` for each item of the ADD commands. The object is reused, so it is valid only during the call. */
function visitLoggedItems(commands: readonly Command[], visit: (item: LoggedItem) => void): void {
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
