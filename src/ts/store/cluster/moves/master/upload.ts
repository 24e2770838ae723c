/** The work of a move on the master of its source: it sends the records, freezes the partition, and sends the state. */

import { PARTITION_FORMATS } from '../../../../common/queue_api/feature_levels.js';
import { sleep } from '../../../../common/time/environment.js';
import {
  type CopyStatus,
  decode,
  type LocalPlacement,
  type Move,
  type QueueTarget,
} from '../../../../protocol/messages.js';
import { checkArgument, QueueError } from '../../../../protocol/queues/errors.js';
import { destinationOf } from '../../../../protocol/queues/placement.js';
import { readRestore } from '../../../../store_client/queues/admin/restore_client.js';
import type { QueueConnection } from '../../../../store_client/queues/connection/connection.js';
import { notesOf } from '../../../host/changes/change_admission.js';
import type { QueueContext } from '../../../host/context.js';
import type { RecordReader } from '../../../host/record_reader.js';
import type { Partition } from '../../../queue/partition.js';
import type { RecordLocation } from '../../../queue/tables/message_ref.js';
import { SectionWriter } from '../../../shared/sections.js';
import type { MoveStep } from '../state/apply.js';
import { outOfStep, stateChecksum } from '../state/arrival.js';
import { encodeMovedState } from '../state/moved_state.js';
import { comparePlaces, type LogPlace } from '../state/record_map.js';
import { callCopy, checkRoom, STEP_OPTIONS } from './copies.js';
import { sizeOfPartition } from './room.js';

/** The commands with the state are this many times larger, because requests wait for each of their commits. */
const STATE_FACTOR = 3;
/** The source freezes once no more than this many commands are left, or after it has tried this often to get there. */
const FROZEN_COMMANDS_MAX = 2;
const CATCH_UP_ROUNDS_MAX = 20;
/** How long one request of the catalog's master keeps the upload running. */
const TURN_MS = 500;

/** One attempt to copy a partition. After a failure, a new one continues from the target's replicated progress. */
export class Upload {
  readonly move: Move;
  readonly #context: QueueContext;
  readonly #connection: QueueConnection;
  readonly #reader: RecordReader;
  readonly #source: QueueTarget;
  readonly #paxos_group: number;
  readonly #command_bytes: number;
  /** The throttle spares the records after this instance, or a busy partition would never finish its move. */
  readonly #backlog_through: number;
  readonly #steps = this.#run();
  /** The target's last reply. */
  #status: CopyStatus = decode('CopyStatus', new Uint8Array(0));
  #may_freeze = false;
  #bytes_per_s: number;
  #paused_until_ms = 0;
  /** The number of instances that the next search covers. */
  #span: number;
  #turn: Promise<CopyStatus> | null = null;

  constructor(
    context: QueueContext,
    connection: QueueConnection,
    reader: RecordReader,
    source: QueueTarget,
    move: Move,
  ) {
    this.move = move;
    this.#bytes_per_s = move.bytes_per_s;
    this.#context = context;
    this.#connection = connection;
    this.#reader = reader;
    this.#source = source;
    this.#paxos_group = context.paxosGroupOf(source);
    this.#command_bytes = context.limits.move_bytes_max;
    this.#backlog_through = context.options.log.appliedThrough(this.#paxos_group);
    this.#span = this.#backlog_through;
  }

  /** Works for a while, and resolves to the status of the target. A repeated request joins the turn in progress. */
  advance(may_freeze: boolean, bytes_per_s: number): Promise<CopyStatus> {
    if (bytes_per_s > this.#bytes_per_s) this.#pause(0);
    this.#bytes_per_s = bytes_per_s;
    this.#may_freeze = may_freeze;
    this.#turn ??= this.#takeTurn().finally(() => {
      this.#turn = null;
    });
    return this.#turn;
  }

  async #takeTurn(): Promise<CopyStatus> {
    const { environment } = this.#context.options;
    const until_ms = environment.monotonic_ms() + TURN_MS;
    for (let now_ms = environment.monotonic_ms(); now_ms < until_ms; now_ms = environment.monotonic_ms()) {
      if (now_ms < this.#paused_until_ms)
        await sleep(environment, Math.ceil(Math.min(this.#paused_until_ms, until_ms) - now_ms));
      else if ((await this.#steps.next()).done) break;
    }
    return this.#status;
  }

  /** Yields after each command. */
  async *#run(): AsyncGenerator<void> {
    const { move } = this;
    await this.#call({ step: 'open', move });
    if (this.#status.state === 'complete') {
      this.#context.checkMaster(this.#paxos_group);
      // After a restore that lost the frozen partition, an install may have created an empty one, which serves.
      return checkArgument(this.#freeze() !== undefined, 'its source has been restored');
    }
    for (let rounds = 0; this.#freeze() === undefined; ) {
      const { records, is_all } = this.#search();
      const bytes = records.reduce((sum, { length }) => sum + length, 0);
      yield* this.#sendRecords(records, true);
      if (!is_all) continue;
      rounds += 1;
      if (rounds === 1) {
        // The partition and the target's own queues may have grown during the copy. The records are there already.
        const size = { ...sizeOfPartition(this.#partition()), disk_bytes: 0 };
        await checkRoom(this.#connection, { ...this.#source, ...destinationOf(move) }, [size]);
        continue;
      }
      if (bytes > FROZEN_COMMANDS_MAX * this.#command_bytes && rounds < CATCH_UP_ROUNDS_MAX) continue;
      await this.#checkTargetLevel();
      await this.#checkTargetRestoreHold();
      if (this.#may_freeze) await this.#context.apply(this.#source, 'move', { step: 'freeze', epoch: move.epoch });
      else yield this.#pause(TURN_MS);
    }
    for (let is_done = false; !is_done; ) {
      const { records, is_all } = this.#search();
      yield* this.#sendRecords(records, false);
      is_done = is_all;
    }
    // The level may have risen just before the freeze. From here on, no command changes the partition.
    await this.#checkTargetLevel();
    let offset = 0;
    let checksum = 0;
    for (const state of inPieces(this.#encodeState(), STATE_FACTOR * this.#command_bytes)) {
      checksum = stateChecksum(checksum, state);
      yield await this.#call({ step: 'state', offset, state, checksum });
      offset += state.length;
    }
    await this.#call({ step: 'complete', offset, checksum });
  }

  /**
   * Finds the next records in the order of the log. A command only adds references to its own instance, or copies
   * existing ones, so a search never has to look at an instance again.
   */
  #search(): { records: RecordLocation[]; is_all: boolean } {
    const partition = this.#partition();
    const last = { instance: this.#status.last_instance, offset: this.#status.last_offset };
    const applied = this.#context.options.log.appliedThrough(this.#paxos_group);
    const count_max = this.#context.limits.move_search_records_max;
    for (let from = last.instance; ; ) {
      const is_all = from + this.#span > applied;
      const end = is_all ? Number.POSITIVE_INFINITY : from + this.#span;
      const records = recordsIn(partition, last, from, end, this.#span > 1 ? count_max : Number.POSITIVE_INFINITY);
      if (records === null) this.#span = Math.ceil(Math.min(this.#span, applied + 1 - from) / 4) || 1;
      else {
        if (!is_all && records.length < count_max / 4) this.#span *= 2;
        if (is_all || records.length > 0) return { records, is_all };
        from = end;
      }
    }
  }

  async *#sendRecords(locations: readonly RecordLocation[], is_throttled: boolean): AsyncGenerator<void> {
    const isBacklog = ({ instance }: LogPlace): boolean => is_throttled && instance <= this.#backlog_through;
    for (let start = 0; start < locations.length; ) {
      const bytes_per_s = this.#bytes_per_s;
      const batch: RecordLocation[] = [];
      let bytes = 0;
      let backlog_bytes = 0;
      for (const location of locations.slice(start, start + this.#context.limits.move_records_max)) {
        bytes += location.length;
        if (batch.length > 0 && (bytes > this.#command_bytes || backlog_bytes >= bytes_per_s)) break;
        if (isBacklog(location)) backlog_bytes += location.length;
        batch.push(location);
      }
      start += batch.length;
      this.#pause((1_000 * backlog_bytes) / bytes_per_s);
      const records = await this.#reader.read(this.#source.queue_id, batch);
      const instances = batch.map(({ instance }) => instance);
      const offsets = batch.map(({ offset }) => offset);
      const offset = this.#status.records;
      await this.#call({ step: 'records', offset, records, instances, offsets });
      // An earlier master may have added records too. The rest of this search would then be out of date.
      if (this.#status.records !== offset + batch.length) throw outOfStep();
      yield;
    }
  }

  /** Rejects with `upgrade_required` if the partition may have state that the target's feature level does not allow. */
  async #checkTargetLevel(): Promise<void> {
    const feature = PARTITION_FORMATS.find((each) => this.#context.hasFeature(this.#paxos_group, each));
    if (feature !== undefined) await this.#connection.levels.check(feature, STEP_OPTIONS, [destinationOf(this.move)]);
  }

  /** Rejects with `unavailable` while the partition would escape its restore hold, so the move waits for the resume. */
  async #checkTargetRestoreHold(): Promise<void> {
    if (!this.#context.hasRestoreHold(this.#paxos_group)) return;
    const { store_id, is_held } = await readRestore(this.#connection, this.move.to_store, STEP_OPTIONS);
    if (is_held) return;
    const problem = `the partition is held after a restore, but store ${store_id} is not`;
    throw new QueueError('unavailable', `${problem}: the move continues after "phxqueue backup resume"`);
  }

  #encodeState(): Uint8Array[] {
    const partition = this.#partition();
    const freeze = this.#freeze();
    if (freeze === undefined) throw outOfStep();
    const { partitions, changes, counter_floor } = this.#context.options.machine.features(this.#paxos_group);
    const { queue_uid, queue_id } = this.#source;
    const state = {
      clock_ms: freeze.frozen_at_ms,
      wall_ms: partitions.wall_ms,
      floor: counter_floor.floor,
      sequences: partitions.sequences.select(queue_id, queue_uid),
      // The record of a refusal does not name its queue.
      changes: changes.select((record) => record.reason !== '' || notesOf(record).queue_uid === queue_uid),
      partition,
    };
    const writer = new SectionWriter(0);
    encodeMovedState(state, writer);
    return writer.parts();
  }

  /** The placement of the partition, if it is frozen for this attempt. */
  #freeze(): LocalPlacement | undefined {
    const placement = this.#context.state(this.#paxos_group).placements.find(this.#source);
    return placement?.frozen_for === this.move.epoch && !placement.is_unconfirmed ? placement : undefined;
  }

  #partition(): Partition {
    this.#context.checkMaster(this.#paxos_group);
    return (this.#freeze() && this.#context.find(this.#source)) ?? this.#context.partition(this.#source);
  }

  #pause(duration_ms: number): void {
    this.#paused_until_ms = this.#context.options.environment.monotonic_ms() + duration_ms;
  }

  async #call(step: MoveStep): Promise<void> {
    const { epoch } = this.move;
    this.#status = await callCopy(
      this.#connection,
      { ...this.#source, ...destinationOf(this.move) },
      { epoch, ...step },
    );
    if (this.#status.epoch !== epoch) throw outOfStep();
  }
}

/** The distinct records after `last` in the instances from `from` to below `end`, in order. Null if there are too many. */
function recordsIn(
  partition: Partition,
  last: LogPlace,
  from: number,
  end: number,
  count_max: number,
): RecordLocation[] | null {
  const found: RecordLocation[] = [];
  for (const { refs } of partition.tables()) {
    for (const ref of refs.olderThan(end, from)) {
      if (comparePlaces(ref, last) > 0 && found.push(ref) > count_max) return null;
    }
  }
  return found.sort(comparePlaces).filter((each, index) => comparePlaces(each, found[index - 1] ?? last) > 0);
}

function* inPieces(parts: readonly Uint8Array[], piece_bytes: number): Generator<Uint8Array> {
  let piece = new Uint8Array(piece_bytes);
  let filled = 0;
  for (const part of parts) {
    for (let at = 0; at < part.length; ) {
      const slice = part.subarray(at, at + piece_bytes - filled);
      piece.set(slice, filled);
      at += slice.length;
      filled += slice.length;
      if (filled < piece_bytes) continue;
      yield piece;
      piece = new Uint8Array(piece_bytes);
      filled = 0;
    }
  }
  if (filled > 0) yield piece.subarray(0, filled);
}
