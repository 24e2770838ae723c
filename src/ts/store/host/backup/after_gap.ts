import { FEATURE_LEVEL_MAX } from '../../../common/queue_api/feature_levels.js';
import { DedupMode } from '../../../common/queue_api/message_fields.js';
import type { Command } from '../../../paxos/replicated_log.js';
import { decode, type SentMessage } from '../../../protocol/messages.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import type { EncodedCatalogCommand } from '../../cluster/catalog/state/feature.js';
import { resumesService } from '../../cluster/moves/state/apply.js';
import { dedupIdsOf } from '../../features/dedup/state/dedup_ids.js';
import type { Partition } from '../../queue/partition.js';
import { appendMessages } from '../partitions/append.js';
import type { StampedCommand } from '../partitions/command_format.js';
import { beginCommand } from '../partitions/feature.js';
import { holderOf, isInWindow } from '../partitions/once.js';
import { CommandKind, decodeCommand } from '../state/command.js';
import { StoreStateMachine } from '../state/state_machine.js';
import { skipCursors } from './renewal.js';
import { repeatScheduleCommand } from './schedules.js';
import { REMOVING_KINDS } from './two_cuts.js';

/**
 * A state machine for one Paxos group whose log has a gap. After the gap, it applies only the commands that add
 * something. It cannot know which ids and cursors the old cluster gave their messages, so it issues unused ones.
 */
export class AfterGapMachine extends StoreStateMachine {
  readonly #last_before_gap: number;
  readonly #raise: (counter: number) => number;
  /** The partitions whose positions have been raised. */
  readonly #raised = new WeakSet<Partition>();
  /** The catalog's version in the old cluster, as far as its commands show it. */
  #catalog_version = 0;

  /** `raise` returns the value at which a counter continues. */
  constructor(groups: number, last_before_gap: number, raise: (counter: number) => number) {
    super(groups);
    this.#last_before_gap = last_before_gap;
    this.#raise = raise;
  }

  override apply(group: number, instance: number, commands: readonly Command[]): readonly unknown[] {
    if (instance <= this.#last_before_gap) return super.apply(group, instance, commands);
    if (instance === this.#last_before_gap + 1) {
      skipCursors(this.group(group), this.#raise);
      this.features(group).delayed.skipNumbers(this.#raise);
    }
    for (const command of commands) {
      const decoded = decodeCommand(command.bytes);
      if (decoded.kind === CommandKind.partition) this.#addToPartition(group, instance, command, decoded);
      else if (decoded.kind === CommandKind.catalog) this.#changeCatalog(group, decoded);
      else if (!REMOVING_KINDS.includes(decoded.kind)) super.apply(group, instance, [command]);
    }
    return commands.map(() => null);
  }

  #addToPartition(group: number, instance: number, command: Command, stamped: StampedCommand): void {
    const now = beginCommand(stamped, this.group(group), instance, command.offset);
    const content = decode('PartitionCommand', stamped.body);
    const { queue_uid, queue_id, install, close, send } = content;
    if (install !== undefined || close || resumesService(content.move) || (content.children_ended ?? content.signal))
      super.apply(group, instance, [command]);
    const state = this.features(group).partitions;
    const partition = state.find(queue_uid, queue_id);
    if (partition === undefined || (send ?? content.schedule) === undefined) return;
    if (!this.#raised.has(partition)) partition.skipPositions(this.#raise(partition.end_position));
    this.#raised.add(partition);
    repeatScheduleCommand(this.features(group), content, now);
    if (send === undefined) return;
    // The commands that made space for this send are lost or left out, so the size limits do not apply.
    const { settings } = partition;
    partition.settings = { ...settings, max_bytes: 0 };
    // A durable source keeps its number from before the gap, so that its sender can repeat the lost messages.
    const unnumbered = { ...send, durable_source: undefined, messages: send.messages.map(withoutPending) };
    const unlimited = { sequences: state.sequences, state_bytes: 0, limitsAt: () => state.limitsAt(FEATURE_LEVEL_MAX) };
    try {
      state.change(partition, () => {
        for (const message of send.messages) freeDoubtfulId(partition, message, now.wall_ms);
        return appendMessages(unlimited, partition, unnumbered, now);
      });
    } catch (error) {
      if (!(error instanceof QueueError)) throw error;
    } finally {
      partition.settings = settings;
    }
  }

  /**
   * The catalog refuses every change that follows a lost one. Its version must stay there, because the queues are then
   * taken from their newer partitions. Keys have no other copy, so their changes are applied anyway.
   */
  #changeCatalog(group: number, { body }: EncodedCatalogCommand): void {
    const { catalog } = this.features(group);
    const change = decode('CatalogCommand', body);
    if (change.based_on < Math.max(this.#catalog_version, catalog.version)) return;
    const { based_on, queue, key_change, moves } = change.following.at(-1) ?? change;
    // A command that only stores the record of a request leaves the version to the next one.
    this.#catalog_version = (queue ?? key_change ?? moves) === undefined ? based_on : based_on + 1;
    const [is_applied] = [change, ...change.following].map((each) => catalog.apply(each));
    if (is_applied || change.key_change?.key === undefined) return;
    catalog.cluster_id = change.key_change.cluster_id;
    catalog.keys.put(change.key_change.key, change.key_change.revision);
  }
}

/**
 * The commands that removed the earlier message with a `dedup_id` of the mode `once` are left out too. After its window,
 * that message therefore suppresses only equal content, and only while its history would have lasted.
 */
function freeDoubtfulId(partition: Partition, message: SentMessage, wall_ms: number): void {
  const holder = message.dedup_mode === DedupMode.once ? holderOf(partition, message.dedup_digest, wall_ms) : undefined;
  if (holder === undefined || isInWindow(partition, holder, wall_ms)) return;
  if (holder.content_hash !== message.content_hash || holder.sent_ms <= wall_ms - partition.settings.history_ms)
    dedupIdsOf(partition)?.once.remove(holder.key);
}

/** The command that settled the original may be left out, so a message of the mode `pending` is always stored. */
function withoutPending(message: SentMessage): SentMessage {
  if (message.dedup_mode !== DedupMode.pending) return message;
  return { ...message, dedup_mode: DedupMode.window, dedup_digest: new Uint8Array(0) };
}
