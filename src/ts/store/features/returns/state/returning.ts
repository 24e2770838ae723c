/** The messages of a dead-letter queue that are being returned to the queue in which they have failed. */

import { Slot } from '../../../queue/feature.js';
import type { Partition } from '../../../queue/partition.js';
import type { NamedTable } from '../../../queue/tables/message_table.js';
import { MessageTable, TableId } from '../../../queue/tables/message_table.js';
import { RowTable } from '../../../queue/tables/row_table.js';

/** The step from which a message is redriven, and its renewal. The key is its position in `refs`. */
const STEP = { name_hash: 'key_hash', renewal: 'time_ms' } as const;

/** The returning messages of one partition. */
export class Returning {
  readonly refs = new MessageTable();
  readonly steps = new RowTable(STEP);

  get state_bytes(): number {
    return this.refs.state_bytes + this.steps.state_bytes;
  }

  *tables(): Generator<NamedTable> {
    if (this.refs.count > 0) yield { table: TableId.RETURNING, group_id: 0, refs: this.refs };
  }
}

const SLOT = new Slot<Returning>('dead_letter_queue');

/** The returning messages of a partition. */
export function returningOf(partition: Partition): Returning {
  return SLOT.of(partition) ?? SLOT.attach(partition, new Returning());
}
