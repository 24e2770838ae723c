/** The RPC methods of durable sources, other than their sends. */

import { admitInPartition, notesOf } from '../../../host/changes/change_admission.js';
import type { QueueContext } from '../../../host/context.js';
import type { Handlers } from '../../../host/handlers.js';
import type { RecordReader } from '../../../host/record_reader.js';
import { durableSourcesOf } from '../state/feature.js';
import { sendControls } from './send_controls.js';

/** The names of the methods of this file. */
export type SourceMethod = 'ListSources' | 'DeleteSource' | 'SendControls';

/** Builds the handlers of these methods. */
export function sourceMethods(context: QueueContext, reader: RecordReader): Pick<Handlers, SourceMethod> {
  return {
    SendControls: (target, request) => sendControls(context, reader, target, request),
    ListSources(target, { id: wanted }) {
      const { sequences } = durableSourcesOf(context.partition(target));
      const ids = wanted === '' ? [...sequences.keys()] : [wanted].filter((id) => sequences.has(id));
      return { sources: ids.map((id) => ({ id, last_sequence: sequences.get(id) })) };
    },
    async DeleteSource(target, { id, change }) {
      const partition = context.partition(target);
      const name = `delete source ${partition.queue.name} ${partition.index} ${id}`;
      const { earlier, record } = admitInPartition(context, partition, { stamp: change, name });
      if (earlier !== undefined) return { count: notesOf(earlier).count ?? earlier.count };
      return { count: await context.apply(target, 'forget_source', { id, change: record }) };
    },
  };
}
