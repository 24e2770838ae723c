/**
 * This folder holds the replicated state of workflows: journals, signals, parents and children
 * (docs/internals/workflows.md). A partition has none of it until a command needs it. This file keeps that state in step
 * with what happens to the messages.
 */

import type { ChildEnding } from '../../../../protocol/queues/workflows.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import { DeliveryState } from '../../../queue/tables/delivery.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import type { NamedTable } from '../../../queue/tables/message_table.js';
import { type MessageTable, TableId } from '../../../queue/tables/message_table.js';
import { NO_DETAILS } from '../../../queue/tables/outcomes.js';
import { isUnfinished } from '../../../queue/unfinished.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';
import { CaughtAborts } from './aborts.js';
import { ChildLifecycle } from './child_lifecycle.js';
import { Children } from './children.js';
import { indexedRunsOf, keepIndexedRuns } from './indexed_runs.js';
import { isUnread, type JournalNumber } from './journal_rows.js';
import { type Journal, Journals, Phase } from './journals.js';
import { KeptHistory } from './kept_history.js';
import { finishRestart } from './restarts.js';
import { SignalReads } from './signal_reads.js';
import { type Parent, Spawned } from './spawned.js';
import { Undos } from './undos.js';
import { keepVersion, lastingVersionOf } from './versions.js';

/** A full partition that takes children stops while about this many have yet to start. */
const NEW_CHILDREN_MAX = 1_000;

/** The most acks with unread signals that a partition keeps for its master's next sweep. */
const UNREAD_ENDS_MAX = 100;

/** A message that was acknowledged although no wait had read some of its signals. */
export interface UnreadEnd {
  readonly id: number;
  readonly group: string;
  readonly signals: number;
  readonly wall_ms: number;
}

/** The workflows of one partition. */
export class Workflows {
  readonly spawned = new Spawned();
  readonly journals = new Journals(this.spawned);
  readonly aborts = new CaughtAborts(this.journals);
  readonly signal_reads = new SignalReads(this.journals.rows);
  readonly children = new Children();
  readonly child_lifecycle: ChildLifecycle;
  readonly undos: Undos;
  readonly history = new KeptHistory((id, position, ended_ms) => this.#isLastEnd(id, position, ended_ms));
  /** The number of entries that have ever been finished, and of the children that have failed. */
  step_count = 0;
  failed_child_count = 0;
  /** When a message with a journal, or a child, last moved to the dead-letter queue. */
  forwarded_ms = 0;
  readonly #partition: Partition;
  /** The latest ones, until the master logs them. They are not replicated. */
  readonly #unread_ends: UnreadEnd[] = [];

  constructor(partition: Partition) {
    this.#partition = partition;
    this.child_lifecycle = new ChildLifecycle(partition, this);
    this.undos = new Undos(partition, this.journals);
  }

  /** The size with which this state counts against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    return this.journals.state_bytes + this.spawned.state_bytes + this.children.state_bytes + this.history.state_bytes;
  }

  /** Whether few children wait for their first lease, so that more of them would soon run. */
  get needs_children(): boolean {
    const taken = [...this.#partition.groups.values()].reduce((sum, { unsettled }) => sum + unsettled.count, 0);
    return this.children.unfinished.count < taken + NEW_CHILDREN_MAX;
  }

  /** The dead-letter queue has none of the messages that moved there up to this time. */
  get released_ms(): number {
    return this.#partition.useSparse().released_ms;
  }

  set released_ms(wall_ms: number) {
    this.#partition.useSparse().released_ms = wall_ms;
  }

  /** The wall time of the command that is being applied. */
  get wall_ms(): number {
    return this.#partition.wall_ms;
  }

  /** The feature level of the command that is being applied. */
  get level(): number {
    return this.#partition.level;
  }

  /** The numbers of the dead letters and of the replaced children for which a message waits. */
  awaitedChildrenOf(group: LeaseGroup, id: number): { dead: number; replaced: number } {
    return this.spawned.statsOf(this.journals.get(group, id)?.parent ?? 0);
  }

  /** Whether a ready message must get no lease yet, because the clean-up of a replaced child could undo its work. */
  mustAwaitCleanUp(group: LeaseGroup, id: number): boolean {
    if (this.spawned.targets.size === 0 || !hasFeature(this.level, 'replaced_children')) return false;
    finishRestart(group, id);
    return this.awaitedChildrenOf(group, id).replaced > 0;
  }

  /** Makes a suspended message ready. */
  wake({ unsettled }: LeaseGroup, id: number): void {
    const delivery = unsettled.get(id);
    if (!delivery?.is_suspended) return;
    if (hasFeature(this.#partition.level, 'wall_clock_waits')) unsettled.wake(delivery, this.wall_ms);
    else unsettled.setState(delivery, DeliveryState.WAITING);
  }

  /** Notes that a message gets a new lease. */
  leased(group: LeaseGroup, id: number): void {
    const journal = this.journals.get(group, id);
    if (journal === undefined) return;
    const { failed_step, restart } = this.journals.sections;
    if (failed_step.get(journal)?.length) this.journals.forgetFailedStep(journal);
    if (restart.get(journal) !== undefined) finishRestart(group, id);
  }

  /** The counts of a message's children, if it has any. */
  parentOf(group: LeaseGroup, id: number): Parent | undefined {
    const parent = this.spawned.parents.get(this.journals.get(group, id)?.parent ?? 0);
    return parent?.total === 0 ? undefined : parent;
  }

  /** Notes that a group has finished a message. Only the first outcome of a child counts. */
  ended(group: LeaseGroup, id: number, outcome: ChildEnding, result = NO_DETAILS): void {
    const ending = group.isAborted(id) ? 'aborted' : outcome;
    this.child_lifecycle.ended(group, id, ending, result);
    const journal = this.journals.get(group, id);
    if (journal !== undefined) this.#endJournal(group, journal, ending);
    if (journal !== undefined && ending === 'acknowledged') {
      this.undos.acknowledged(group, journal);
      this.#noteUnreadSignals(group, journal);
    }
    this.countHistory(id);
  }

  /** Ends the journal of a message that its group had finished before the journal was created. */
  endUnstarted(group: LeaseGroup, id: number): void {
    const journal = this.journals.get(group, id);
    if (journal !== undefined) this.journals.save(group, { ...journal, phase: Phase.ended, since_ms: this.wall_ms });
  }

  /** Returns the acks with unread signals since the last call. */
  takeUnreadEnds(): UnreadEnd[] {
    return this.#unread_ends.splice(0);
  }

  /** Notes that a dead letter is about to join the backlog, with its journal. */
  redriven(group: LeaseGroup, id: number): void {
    this.child_lifecycle.redriven(group, id);
    const journal = this.journals.get(group, id);
    if (journal === undefined || group.unsettled.get(id) !== undefined) return;
    this.journals.save(group, { ...journal, phase: Phase.queued });
    if (this.#keepsAbort(group, id)) return;
    // A replay of the dead letter may have been aborted, which must not stop the children of this run.
    const parent = this.spawned.parents.get(journal.parent);
    if (parent !== undefined) this.spawned.save({ ...parent, is_aborted: 0 });
  }

  /** Notes that a dead letter moves to the dead-letter queue. Its journal stays while the message may come back. */
  forwarded(group: LeaseGroup, id: number): void {
    if (this.child_lifecycle.forwarded(group, id)) this.forwarded_ms = this.wall_ms;
    const journal = this.journals.get(group, id);
    if (journal?.phase !== Phase.ended) return;
    this.forwarded_ms = this.#partition.wall_ms;
    this.journals.save(group, { ...journal, phase: Phase.forwarded, since_ms: this.forwarded_ms });
  }

  /** Lets ticks drop the journals whose messages moved to the dead-letter queue at or before a time. */
  releaseJournals(through_ms: number): void {
    this.released_ms = Math.max(this.released_ms, through_ms);
    this.#partition.sparse?.startSweep();
  }

  /** Brings the rows of a message up to date after it was removed without a call of `ended`, as in a purge. */
  review(id: number): void {
    const partition = this.#partition;
    this.child_lifecycle.review(id);
    for (const [group_id, table] of this.journals.by_group) {
      const journal = table.get(id);
      const group = partition.groups.get(group_id);
      if (journal !== undefined && group !== undefined) this.#followWallClock(group, id);
      if (journal === undefined || (group !== undefined && isUnfinished(partition, group, id))) continue;
      if (group !== undefined && journal.phase < Phase.ended) this.ended(group, id, 'purged');
      const may_return = journal.phase === Phase.forwarded && journal.since_ms > this.released_ms;
      const is_delayed = hasFeature(this.level, 'replay_of_purged') && partition.delayed.table.firstWithId(id);
      const is_stored = is_delayed || partition.messages.firstWithId(id);
      const is_needed = group && (may_return || is_stored || group.dead.firstWithId(id));
      if (!is_needed) this.dropJournal(group_id, id);
    }
    this.countHistory(id);
  }

  /** Like `review`, for a message that has just become ready. A child is lost if its group has skipped it. */
  reviewSkipped(ref: MessageRef): void {
    const group = this.#partition.groups.get(this.children.get(ref.id)?.group_id ?? 0);
    if (group?.accepts(ref) === false) this.child_lifecycle.ended(group, ref.id, 'lost', NO_DETAILS);
    this.review(ref.id);
  }

  /** Removes the journal of a message. Its children keep running, and their outcomes are discarded. */
  dropJournal(group_id: number, id: number): void {
    const group = this.#partition.groups.get(group_id);
    if (group !== undefined) this.undos.forget(group, id);
    const journal = this.journals.drop(group_id, id);
    this.signal_reads.onChange?.(id);
    if (journal !== undefined) this.detachParent(journal);
  }

  /** Like `dropJournal`, for a message that is replayed. It keeps the version, and whether an abort is too late. */
  clearJournal(group: LeaseGroup, id: number): void {
    const { journals, undos } = this;
    const journal = journals.get(group, id);
    const marks = undos.marksOf(journal);
    const version = lastingVersionOf(journals, group, journal);
    const indexed_runs = journal && indexedRunsOf(this.#partition, journals, journal);
    journals.clear(group, id);
    this.signal_reads.onChange?.(id);
    if (journal !== undefined) this.detachParent(journal);
    if (marks === undefined && version === undefined && indexed_runs === undefined) return;
    const successor = journals.get(group, id) ?? journals.create(id);
    keepVersion(journals, successor, version);
    keepIndexedRuns(journals, successor, indexed_runs);
    journals.save(group, successor);
    if (marks !== undefined) undos.save(group, successor, marks);
  }

  /** Changes the number of a journal's unfinished children whose spawns have been removed, and returns it. */
  countRemovedChildren(journal: JournalNumber, change: number): number {
    const section = this.journals.sections.removed_children;
    const { unfinished = 0, includes_unnamed = 0 } = section.get(journal) ?? {};
    section.put({ key: section.keyOf(journal), unfinished: unfinished + change, includes_unnamed });
    return unfinished + change;
  }

  /**
   * Lets a parent's row outlast its journal. Only the journal tells the children of removed spawns from the others, so they
   * count again from here on. The row would otherwise end before its last child, which an abort could then not reach.
   */
  detachParent(journal: Pick<Journal, 'number' | 'parent'>): void {
    const parent = this.spawned.parents.get(journal.parent);
    if (parent === undefined) return;
    const removed = this.journals.sections.removed_children.get(journal)?.unfinished ?? 0;
    this.spawned.save({ ...parent, total: parent.total + removed, journal: 0 });
  }

  /** The tables whose positions are the ids of messages. */
  tablesById(): MessageTable[] {
    return [this.children.unfinished, this.children.stopped, ...this.journals.by_group.values()].map(
      ({ refs }) => refs,
    );
  }

  /** The collections that refer to records in the log. */
  *tables(): Generator<NamedTable> {
    yield { table: TableId.JOURNALS, group_id: 0, refs: this.journals.rows };
    for (const { queue_uid, partition, notices } of this.children.senders.values()) {
      yield { table: TableId.NOTICES + partition, group_id: queue_uid, refs: notices.refs };
    }
  }

  /** Writes `step_count, failed_child_count, forwarded_ms, released_ms: 4 x u64` and the four parts. */
  encode(writer: SectionWriter): void {
    writer.reserve(32);
    writer.u64(this.step_count).u64(this.failed_child_count).u64(this.forwarded_ms).u64(this.released_ms);
    for (const part of [this.journals, this.spawned, this.children, this.history]) part.encode(writer);
  }

  /** Fills an empty state. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.step_count = reader.u64();
    this.failed_child_count = reader.u64();
    this.forwarded_ms = reader.u64();
    this.released_ms = reader.u64();
    for (const part of [this.journals, this.spawned, this.children, this.history]) part.decode(reader);
  }

  /** Counts the ended journals of a message as history if a shorter history would free them. */
  countHistory(id: number): void {
    const partition = this.#partition;
    let is_unfinished: boolean | undefined;
    for (const group of partition.groups.values()) {
      const journal = this.journals.get(group, id);
      if (journal?.phase !== Phase.ended) continue;
      is_unfinished ??= [...partition.groups.values()].some((each) => isUnfinished(partition, each, id));
      const bytes = journal.bytes + (this.spawned.parents.get(journal.parent)?.detail_bytes ?? 0);
      this.journals.save(group, journal, is_unfinished || group.dead.firstWithId(id) ? 0 : bytes);
    }
  }

  /** Makes the master abort the children of a message, apart from those of its clean-up. */
  abortChildrenOf(group: LeaseGroup, id: number): void {
    const parent = this.spawned.parents.get(this.journals.get(group, id)?.parent ?? 0);
    if (parent?.is_aborted !== 0) return;
    this.spawned.save({ ...parent, is_aborted: 1 });
    this.spawned.abort_count += 1;
  }

  /** Reverses `abortChildrenOf` for a workflow that continues after its abort, so that its next children run. */
  spareChildrenOf(group: LeaseGroup, id: number): void {
    const parent = this.spawned.parents.get(this.journals.get(group, id)?.parent ?? 0);
    if (parent && hasFeature(this.#partition.level, 'lasting_aborts')) this.spawned.save({ ...parent, is_aborted: 0 });
  }

  /** Whether a dead workflow has an abort that its handler will get after a redrive. */
  #keepsAbort(group: LeaseGroup, id: number): boolean {
    return hasFeature(this.#partition.level, 'lasting_aborts') && this.aborts.isPending(group, id);
  }

  /** Converts a wait that has begun below feature level 5. */
  #followWallClock(group: LeaseGroup, id: number): void {
    if (group.unsettled.suspended_backoff_count === 0 || !hasFeature(this.#partition.level, 'wall_clock_waits')) return;
    const delivery = group.unsettled.get(id);
    const wait = this.journals.waitOf(group, id);
    if (wait !== undefined && delivery?.is_on_wall_clock === false)
      group.unsettled.suspendUntil(delivery, wait.time_ms);
  }

  #endJournal(group: LeaseGroup, journal: Journal, ending: ChildEnding): void {
    const { key: id } = journal;
    this.signal_reads.onChange?.(id);
    if (ending === 'aborted' || (ending === 'dead_lettered' && this.#keepsAbort(group, id)))
      this.abortChildrenOf(group, id);
    const { wall_ms } = this.#partition;
    this.journals.save(group, { ...journal, phase: Phase.ended, since_ms: wall_ms });
    const has_end_log = hasFeature(this.#partition.level, 'history_from_end');
    if (has_end_log && this.history.positions.count === 0) return;
    const ref = this.#partition.copiesOf(id).at(-1);
    // An end from before the upgrade keeps its position until the message's last end is released.
    if (ref !== undefined && (!has_end_log || this.history.positions.has(ref.position))) {
      this.history.keep(id, ref.position, wall_ms);
    }
  }

  #noteUnreadSignals({ entry }: LeaseGroup, journal: Journal): void {
    const { entries } = this.journals;
    // Most journals have only entries, and need no scan.
    if (entries.nextKey(journal) === entries.keyOf(journal, journal.entries)) return;
    const signals = entries.signalsOf(journal).filter(isUnread).length;
    if (signals === 0) return;
    this.#unread_ends.push({ id: journal.key, group: entry.name, signals, wall_ms: this.wall_ms });
    if (this.#unread_ends.length > UNREAD_ENDS_MAX) this.#unread_ends.shift();
  }

  #isLastEnd(id: number, position: number, ended_ms: number): boolean {
    const has_later = [...this.journals.by_group.values()].some((table) => {
      const journal = table.get(id);
      return journal?.phase === Phase.ended && journal.since_ms > ended_ms;
    });
    // After a redrive, the later end keeps another position.
    return !has_later || this.#partition.copiesOf(id).at(-1)?.position !== position;
  }
}
