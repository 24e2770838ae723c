/** The steps of a change whose messages the master selects. Each request takes one step. */
import type {
  ChangeRecord,
  ChangeStamp,
  Init,
  QueueTarget,
  ScanProgress,
  ScanResponse,
} from '../../../../protocol/messages.js';
import { checkInteger } from '../../../../protocol/queues/errors.js';
import {
  admitInPartition,
  notesOf,
  recordingRefusal,
  storedRecord,
  withNotes,
} from '../../../host/changes/change_admission.js';
import { countOf } from '../../../host/changes/records.js';
import type { QueueContext } from '../../../host/context.js';
import type { Partition } from '../../../queue/partition.js';

/** A change that searches a partition. */
export interface Scan {
  /** Distinguishes this search from the change's other searches in the same partition. */
  readonly name: string;
  readonly progress: ScanProgress | undefined;
  readonly change: ChangeStamp | undefined;
  /** Only counts what the step would change, and stores no record. */
  readonly dry_run?: boolean;
  /** The search continues beyond `before`, until its `next` is 0. */
  readonly passes_before?: boolean;
  /** Searches some of the positions from `from` to below `before`. */
  search(partition: Partition, from: number, before: number): Promise<Selection>;
}

/** What one step of a search has found. */
export interface Selection {
  /** The first position that the step has not searched. */
  readonly next: number;
  /** What `apply` would count now. */
  count(): Pick<ScanResponse, 'count' | 'left_out'>;
  /** Proposes the step's command with its record, and resolves to the command's count. */
  apply(record: ChangeRecord | undefined): Promise<number>;
}

/** Takes the next step of a search. Messages that arrive after its first step are not selected. */
export async function takeStep(context: QueueContext, target: QueueTarget, scan: Scan): Promise<Init<ScanResponse>> {
  const partition = context.partition(target);
  const { from = 0, before = partition.end_position, step = 0 } = scan.progress ?? {};
  checkInteger('before', before, 1);
  checkInteger('from', from, 0, scan.passes_before ? Number.MAX_SAFE_INTEGER : before);
  const name = `${scan.name} ${partition.queue.name} ${partition.index} ${step}`;
  const stamp = scan.dry_run ? undefined : scan.change;
  const { earlier, record } = admitInPartition(context, partition, { stamp, name });
  const respond = (count: number, next: number, end: number, left_out = 0): Init<ScanResponse> => ({
    count,
    left_out,
    progress: (scan.passes_before ? next !== 0 : next < end) ? { from: next, before: end, step: step + 1 } : undefined,
  });
  // A record that was stored below level 5 does not say where its step ended, so the next step searches the range again.
  const repeat = (first: ChangeRecord): Init<ScanResponse> =>
    respond(countOf(first), notesOf(first).next ?? from, first.before, first.left_out);
  if (earlier !== undefined) return repeat(earlier);
  const { next, apply, ...selection } = await scan.search(partition, from, before);
  if (scan.dry_run) {
    const { count, left_out } = selection.count();
    return respond(count, next, before, left_out);
  }
  const own = record && withNotes({ ...record, before }, { next });
  const count = await recordingRefusal(context, target, { stamp, record }, () => apply(own));
  const first = storedRecord(context, target, record);
  return first === undefined ? respond(count, next, before) : repeat(first);
}
