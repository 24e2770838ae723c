import { sleep } from '../../common/environment.js';
import type { CarriedRecord } from '../../protocol/messages.js';
import { type MessageRef, MessageSum, movedRef } from '../leases/message_ref.js';
import type { Partition } from '../leases/partition.js';
import { logBytes } from '../leases/tick.js';
import { BackgroundTasks } from './background.js';
import { type QueueContext, targetOf } from './context.js';
import type { RecordReader } from './record_reader.js';

const MIB = 1024 * 1024;
/** The limits of one CARRY command. It always has space for one record. */
const CARRY_RECORDS_MAX = 1_000;
const CARRY_BYTES_MAX = MIB / 2;
/** The rate at which a store carries records forward, shared equally by the Paxos groups that do so. */
const CARRY_BYTES_PER_MS = (16 * MIB) / 1_000;
/** The default of the option `garbage_bytes_min`. */
const GARBAGE_BYTES_MIN = 8 * MIB;

/** A reference and the table that holds it. */
interface OldRecord extends Pick<CarriedRecord, 'table' | 'group_id'> {
  readonly ref: MessageRef;
}

/**
 * Keeps the log of each Paxos group in proportion to the messages that it holds. The log can be truncated only at its
 * start, so one old message would keep everything after it. When most of the log is no longer needed, the master
 * proposes the old records again, which is called carrying them forward.
 */
export class Compactor {
  readonly #context: QueueContext;
  readonly #reader: RecordReader;
  readonly #tasks: BackgroundTasks;
  readonly #garbage_bytes_min: number;
  /** By Paxos group: the largest size of the needed part of the log since the last extra checkpoint. */
  readonly #peak_bytes = new Map<number, number>();
  /** The number of Paxos groups that are carrying records forward. */
  #carrying = 0;

  constructor(context: QueueContext, reader: RecordReader) {
    this.#context = context;
    this.#reader = reader;
    this.#garbage_bytes_min = context.options.garbage_bytes_min ?? GARBAGE_BYTES_MIN;
    this.#tasks = new BackgroundTasks(context, 'cannot carry old messages forward; will retry');
  }

  /** Checks the log of a Paxos group. Every replica calls this periodically. */
  sweep(group: number): void {
    const { machine, view, log, hasSpace, compact } = this.#context.options;
    const state = this.#context.state(group);
    const { timeline } = machine.group(group);
    const [first_record, first_item] = [state.firstNeeded(), machine.firstItemInstance(group)];
    timeline.forgetBefore(Math.min(first_record, first_item));
    const span_bytes = timeline.bytesFrom(Math.min(first_record, first_item));
    // Ordinary checkpoints wait for new traffic, which may never come after a queue was deleted or drained.
    const peak_bytes = Math.max(span_bytes, this.#peak_bytes.get(group) ?? 0);
    const has_shrunk = peak_bytes - span_bytes >= Math.max(this.#garbage_bytes_min, span_bytes);
    this.#peak_bytes.set(group, has_shrunk ? span_bytes : peak_bytes);
    if (has_shrunk) compact(group);
    // Items of pubs are not carried forward, so nothing can be freed while the oldest data is theirs.
    if (first_item <= first_record || !this.#context.leads(group)) return;
    const stored = new MessageSum();
    for (const partition of state.values()) for (const { refs } of partition.tables()) stored.merge(refs.sum);
    const history_bytes_max = hasSpace(group) ? view().history_bytes_max / log.groups : 0;
    const slack_bytes = Math.max(this.#garbage_bytes_min, history_bytes_max);
    if (span_bytes <= 2 * logBytes(stored) + slack_bytes) return;
    const before = Math.min(first_item, timeline.firstOfNewest(logBytes(stored) + slack_bytes / 2));
    if (before > first_record) this.#tasks.start(group, () => this.#carryForward(group, before));
  }

  /** Moves all records that lie in instances below `before`. */
  async #carryForward(group: number, before: number): Promise<void> {
    const { environment, admitReserve } = this.#context.options;
    this.#carrying += 1;
    try {
      for (const target of Array.from(this.#context.state(group).values(), (each) => targetOf(each))) {
        while (this.#context.leads(group)) {
          const old = oldRecords(this.#context.find(target), before);
          if (old.length === 0) break;
          const refs = old.map(({ ref }) => ref);
          const bytes = refs.reduce((sum, { length }) => sum + length, 0);
          // On a full disk, carrying forward may be the only way to free space.
          if (!admitReserve(group, bytes)) return;
          const contents = await this.#reader.read(target.queue_id, refs);
          const records = old.map(({ table, group_id, ref: { position, id } }, index) => {
            return { table, group_id, position, id, record: contents[index] };
          });
          await this.#context.apply(target, 'carry', { records });
          await sleep(environment, (bytes * this.#carrying) / CARRY_BYTES_PER_MS);
        }
      }
    } finally {
      this.#carrying -= 1;
    }
  }
}

/** Selects the records for one CARRY command. */
function oldRecords(partition: Partition | undefined, before: number): OldRecord[] {
  const old: OldRecord[] = [];
  let bytes = 0;
  for (const { table, group_id, refs } of partition?.tables() ?? []) {
    for (const ref of refs.olderThan(before)) {
      bytes += ref.length;
      if (old.length === CARRY_RECORDS_MAX || (old.length > 0 && bytes > CARRY_BYTES_MAX)) return old;
      old.push({ table, group_id, ref: movedRef(ref, ref.position, ref.time_ms) });
    }
  }
  return old;
}
