/** The steps of a change that has to read records to select its messages. Each request takes one step. */
import type {
  ChangeRecord,
  ChangeStamp,
  Init,
  QueueTarget,
  ScanProgress,
  ScanResponse,
} from '../../../../protocol/messages.js';
import { checkInteger } from '../../../../protocol/queues/errors.js';
import type { QueueContext } from '../../context.js';
import { countOf } from '../../replicated/changes/records.js';
import type { Partition } from '../../replicated/leases/partition.js';
import { admitInPartition } from '../change_admission.js';

/** A change that searches a partition. */
export interface Scan {
  /** Distinguishes this search from the change's other searches in the same partition. */
  readonly name: string;
  readonly progress: ScanProgress | undefined;
  readonly change: ChangeStamp | undefined;
  /**
   * Searches some of the positions from `from` to below `before`, and proposes a command with the record. Resolves to the
   * command's count, and to the first position that it has not searched.
   */
  step(
    partition: Partition,
    from: number,
    before: number,
    record: ChangeRecord | undefined,
  ): Promise<[count: number, next: number]>;
}

/** Takes the next step of a search. Messages that arrive after its first step are not selected. */
export async function takeStep(context: QueueContext, target: QueueTarget, scan: Scan): Promise<Init<ScanResponse>> {
  const partition = context.partition(target);
  const { from = 0, before = partition.end_position, step = 0 } = scan.progress ?? {};
  checkInteger('before', before, 1);
  checkInteger('from', from, 0, before);
  const name = `${scan.name} ${partition.queue.name} ${partition.index} ${step}`;
  const { earlier, record } = admitInPartition(context, partition, { stamp: scan.change, name });
  // The record does not say where its step ended. The next step searches the range again, without the removed messages.
  if (earlier !== undefined)
    return { count: countOf(earlier), progress: { from, before: earlier.before, step: step + 1 } };
  const [count, next] = await scan.step(partition, from, before, record && { ...record, before });
  return { count, progress: next < before ? { from: next, before, step: step + 1 } : undefined };
}
