/** The two Paxos groups of a move, without masters. The tests apply each step themselves. */
import { complete } from '../../../../../src/ts/protocol/complete.js';
import type { Move } from '../../../../../src/ts/protocol/messages.js';
import { QueueError } from '../../../../../src/ts/protocol/queues/errors.js';
import { FIRST_PARTITION_NUMBER } from '../../../../../src/ts/protocol/queues/limits.js';
import type { MoveStep } from '../../../../../src/ts/store/cluster/moves/state/apply.js';
import { stateChecksum } from '../../../../../src/ts/store/cluster/moves/state/arrival.js';
import { encodeMovedState } from '../../../../../src/ts/store/cluster/moves/state/moved_state.js';
import { comparePlaces } from '../../../../../src/ts/store/cluster/moves/state/record_map.js';
import { encodePartitionCommand } from '../../../../../src/ts/store/host/partitions/command_format.js';
import { SectionWriter } from '../../../../../src/ts/store/shared/sections.js';
import { Replica, START_MS, type TestQueue } from '../leases/fixture.js';

export const EPOCH = 5;
/** The target's copy of the partition of a `TestQueue`. */
export const COPY = { queue_uid: 1, queue_id: FIRST_PARTITION_NUMBER + 50 };
export const MOVE: Move = complete('Move', { id: EPOCH, epoch: EPOCH, queue_uid: 1, to_number: COPY.queue_id });

/** The frozen state of a queue's partition. */
export function encodedState({ clock_ms, wall_ms, state, replica, partition }: TestQueue): Buffer {
  const { changes } = replica.machine.features(0);
  const writer = new SectionWriter(0);
  encodeMovedState({ clock_ms, wall_ms, floor: 0, sequences: state.sequences, changes, partition }, writer);
  return Buffer.concat(writer.parts());
}

/** A Paxos group that has no partition at first. A refused command throws its QueueError. */
export class Target {
  readonly replica = new Replica();
  clock_ms = 0;

  get state() {
    return this.replica.machine.features(0).partitions;
  }

  get arrival() {
    return this.state.placements.arrival(COPY);
  }

  get partition() {
    return this.state.get(COPY.queue_uid, COPY.queue_id);
  }

  step(step: MoveStep): void {
    this.#apply({ move: { epoch: EPOCH, ...step } });
  }

  deleteQueue(): void {
    this.#apply({ close: true });
  }

  open(fields: Partial<Move> = {}): this {
    this.step({ step: 'open', move: { ...MOVE, ...fields } });
    return this;
  }

  /** Copies all records of a queue in one command. */
  addRecords({ partition, replica }: TestQueue): void {
    const refs = [...partition.tables()].flatMap(({ refs }) => [...refs.olderThan(Number.POSITIVE_INFINITY)]);
    refs.sort(comparePlaces);
    const records = refs.map((ref) => Buffer.from(replica.read(ref)));
    const [instances, offsets] = [refs.map(({ instance }) => instance), refs.map(({ offset }) => offset)];
    this.step({ step: 'records', records, instances, offsets });
  }

  /** Adds a state in one part, and returns the step that completes it. */
  addState(state: Uint8Array, epoch = EPOCH): MoveStep {
    const checksum = stateChecksum(0, state);
    this.step({ step: 'state', epoch, state, checksum });
    return { step: 'complete', epoch, offset: state.length, checksum };
  }

  /** Takes all steps up to the activation. */
  takeOver(source: TestQueue): void {
    this.open().addRecords(source);
    this.step(this.addState(encodedState(source)));
    this.step({ step: 'activate' });
  }

  #apply(fields: { move?: MoveStep; close?: boolean }): void {
    const stamp = { clock_ms: this.clock_ms, wall_ms: START_MS, stamped_by: 7, level: this.replica.level };
    const result = this.replica.apply(encodePartitionCommand(stamp, { ...COPY, ...fields }));
    if (result instanceof QueueError) throw result;
  }
}
