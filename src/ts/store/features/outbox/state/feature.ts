/** Attaches the sources and the outbox ids to a partition, and has their sections of its snapshot. */

import type { PartitionSection } from '../../../host/partitions/section.js';
import { Slot } from '../../../queue/feature.js';
import type { Partition } from '../../../queue/partition.js';
import { firstKeyFrom } from '../../../queue/tables/row_table.js';
import { DurableSources } from './durable_sources.js';
import { OutboxIds } from './outbox_ids.js';

const SOURCES = new Slot<DurableSources>('durable_sources');
const IDS = new Slot<OutboxIds>('outbox_ids');

/** The durable sources of a partition. */
export function durableSourcesOf(partition: Partition): DurableSources {
  return SOURCES.of(partition) ?? SOURCES.attach(partition, new DurableSources());
}

/** Null until a queue with `stable_keys` has got a row of an outbox. */
export function outboxIdsOf(partition: Partition): OutboxIds | null {
  return IDS.of(partition);
}

/** Returns the outbox ids of a partition, and creates them if necessary. */
export function useOutboxIds(partition: Partition): OutboxIds {
  const existing = IDS.of(partition);
  if (existing !== null) return existing;
  const sparse = partition.useSparse();
  const ids = new OutboxIds();
  // An id lasts as long as the partition has its message, or a dead letter of it.
  return IDS.attach(partition, ids, {
    deadLetterRemoved(_group, id, is_redriven) {
      if (!is_redriven && ids.rows.has(id)) sparse.forgetIfGone(id);
    },
    forgotten(id) {
      if (!partition.hasDeadLetter(id)) ids.forget(id);
    },
    firstIdFrom: (id) => firstKeyFrom([ids.rows.refs], id),
  });
}

/** The sections of this feature. */
export const OUTBOX_SECTIONS = {
  outbox_ids: {
    isUsed: (partition) => (outboxIdsOf(partition)?.rows.count ?? 0) > 0,
    encode: (partition, writer) => useOutboxIds(partition).encode(writer),
    decode: (partition, reader) => useOutboxIds(partition).decode(reader),
  },
  source_verdicts: {
    isUsed: (partition) => !durableSourcesOf(partition).verdicts.is_empty,
    encode: (partition, writer) => durableSourcesOf(partition).verdicts.encode(writer),
    decode: (partition, reader) => durableSourcesOf(partition).verdicts.decode(reader),
  },
} satisfies Record<string, PartitionSection>;
