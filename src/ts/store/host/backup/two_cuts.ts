/**
 * This folder prepares a store's state for a new cluster, after a restore or a recovery (docs/internals/backup.md). It
 * runs offline. This file combines the two cuts of a backup.
 */
import type { Command } from '../../../paxos/replicated_log.js';
import { decode, type PartitionCommand } from '../../../protocol/messages.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import { resumesService } from '../../cluster/moves/state/apply.js';
import { hasActions } from '../../features/outbox/state/controls.js';
import { repeatSend, type StoredSend } from '../partitions/append.js';
import type { StampedCommand } from '../partitions/command_format.js';
import { beginCommand } from '../partitions/feature.js';
import { CommandKind, decodeCommand } from '../state/command.js';
import { StoreStateMachine } from '../state/state_machine.js';
import { repeatScheduleCommand } from './schedules.js';

/** The commands that consume or delete items of pubs. */
export const REMOVING_KINDS: readonly number[] = [
  CommandKind.cursors,
  CommandKind.progress,
  CommandKind.replay,
  CommandKind.drop,
];

/**
 * A state machine that applies, after the first cut, only the commands that add something. A message that moved to
 * another Paxos group between the cuts therefore stays in the group that it left.
 */
export class TwoCutMachine extends StoreStateMachine {
  readonly #first_cut: number;
  /** Applies every later command, to find out which messages the original cluster stored, and under which ids. */
  readonly #original: StoreStateMachine;
  /** The Paxos groups whose state at the first cut has been copied to `#original`. */
  readonly #copied_groups = new Set<number>();
  /** The durable sources whose later rows are left out, by Paxos group, partition and id. */
  readonly #stopped_sources = new Set<string>();

  /** `first_cut` is the last instance that is applied in full. */
  constructor(groups: number, first_cut: number) {
    super(groups);
    this.#first_cut = first_cut;
    this.#original = new StoreStateMachine(groups);
  }

  override apply(group: number, instance: number, commands: readonly Command[]): readonly unknown[] {
    if (instance <= this.#first_cut) return super.apply(group, instance, commands);
    if (!this.#copied_groups.has(group)) this.#copyToOriginal(group);
    const results = this.#original.apply(group, instance, commands);
    for (const [index, command] of commands.entries()) {
      const decoded = decodeCommand(command.bytes);
      if (decoded.kind === CommandKind.partition)
        this.#addToPartition(group, instance, command, decoded, results[index]);
      else if (!REMOVING_KINDS.includes(decoded.kind)) super.apply(group, instance, [command]);
    }
    return results;
  }

  #copyToOriginal(group: number): void {
    this.#copied_groups.add(group);
    // The results of commands do not depend on retained items, so the second machine keeps none.
    this.#original.restore(group, Buffer.concat(this.snapshot(group)), Buffer.concat(this.#original.retention(group)));
    this.#original.restored(group);
  }

  #addToPartition(group: number, instance: number, command: Command, stamped: StampedCommand, result: unknown): void {
    const now = beginCommand(stamped, this.group(group), instance, command.offset);
    const content = decode('PartitionCommand', stamped.body);
    const { queue_uid, queue_id, install, close, send } = content;
    if (install !== undefined || close || resumesService(content.move)) super.apply(group, instance, [command]);
    if (result instanceof QueueError || this.#leavesOutRows(group, content)) return;
    if (content.controls !== undefined) super.apply(group, instance, [command]);
    // The child's partition may have forgotten an outcome by its first cut.
    if (content.children_ended ?? content.signal) super.apply(group, instance, [command]);
    repeatScheduleCommand(this.features(group), content, now);
    if (send === undefined) return;
    const state = this.features(group).partitions;
    const partition = state.get(queue_uid, queue_id);
    state.change(partition, () => repeatSend(state, partition, send, result as StoredSend, now));
  }

  /**
   * An outbox's abort or signal depends on the steps and acks that are left out. Its source therefore stops before it,
   * and the relay sends that row and all later ones again, with their verdicts.
   */
  #leavesOutRows(group: number, { queue_uid, queue_id, send, controls }: PartitionCommand): boolean {
    const source = controls?.source ?? send?.durable_source;
    if (source === undefined) return false;
    const key = `${group} ${queue_uid} ${queue_id} ${source.id}`;
    if (controls !== undefined && hasActions(controls)) this.#stopped_sources.add(key);
    return this.#stopped_sources.has(key);
  }
}
