/** The RPC methods that show and forget durable sources, and the check of a send that has one. */
import type { DurableSource, QueueTarget } from '../../../../protocol/messages.js';
import { checkArgument, checkInteger } from '../../../../protocol/queues/errors.js';
import { checkKey } from '../../../../protocol/queues/limits.js';
import type { QueueContext } from '../../context.js';
import type { DurableSources } from '../../replicated/durable_sources.js';
import type { Handlers } from '../../service.js';
import { admitInPartition, notesOf, withNotes } from '../change_admission.js';

/** The names of the methods of this file. */
export type SourceMethod = 'ListSources' | 'DeleteSource';

/** Builds the handlers of these methods. */
export function sourceMethods(context: QueueContext): Pick<Handlers, SourceMethod> {
  const sourcesOf = (target: QueueTarget): DurableSources => {
    const { durable_sources } = context.partition(target);
    context.checkFeature(context.paxosGroupOf(target), 'sources');
    return durable_sources;
  };
  return {
    ListSources(target, { id: wanted }) {
      const { sequences } = sourcesOf(target);
      const ids = wanted === '' ? [...sequences.keys()] : [wanted].filter((id) => sequences.has(id));
      return { sources: ids.map((id) => ({ id, last_sequence: sequences.get(id) })) };
    },
    async DeleteSource(target, { id, change }) {
      const { sequences } = sourcesOf(target);
      const partition = context.partition(target);
      const name = `delete source ${partition.queue.name} ${partition.index} ${id}`;
      const { earlier, record } = admitInPartition(context, partition, { stamp: change, name });
      if (earlier !== undefined) return { count: notesOf(earlier).count ?? earlier.count };
      if (context.hasFeature(context.paxosGroupOf(target), 'atomic_change_records')) {
        return { count: await context.apply(target, 'forget_source', { id, change: record }) };
      }
      const count = sequences.has(id) ? await context.apply(target, 'delete_source', id) : 0;
      // The command of level 3 has no field for a record. A drop that selects no send changes nothing but the records.
      if (record !== undefined) await context.apply(target, 'drop_sends', { change: withNotes(record, { count }) });
      return { count };
    },
  };
}

/** Throws QueueError unless the source of a send fits the ascending numbers of its messages. */
export function checkDurableSource(source: DurableSource, sequences: readonly number[]): void {
  checkArgument(source.id !== '', 'the source needs an id');
  checkKey('source.id', source.id);
  checkInteger('source.last_sequence', source.last_sequence, sequences.at(-1) ?? 1);
  checkInteger('source.previous_sequence', source.previous_sequence, 0, (sequences[0] ?? source.last_sequence) - 1);
}
