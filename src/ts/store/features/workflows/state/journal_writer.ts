/** What all commands have in common with which the owner of a lease writes to its message's journal. */

import type { StepCommand } from '../../../../protocol/messages.js';
import { checkArgument, QueueError } from '../../../../protocol/queues/errors.js';
import { JOURNAL_BYTES_MAX, JOURNAL_ENTRIES_MAX, JOURNAL_SPARE_BYTES } from '../../../../protocol/queues/limits.js';
import { checkLimit, STEP_KINDS } from '../../../../protocol/queues/workflows.js';
import type { CommandContext } from '../../../queue/command.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import { type Delivery, DeliveryState } from '../../../queue/tables/delivery.js';
import type { RecordLocation } from '../../../queue/tables/message_ref.js';
import { locationOf } from '../../../queue/tables/row_table.js';
import { useWorkflows } from './hooks.js';
import { ENTRY_PLACES, type Entry, inFinishedOrder } from './journal_rows.js';
import { type Journal, Phase, type SourcedEntry } from './journals.js';
import { workflowsOf } from './slot.js';
import { removeStarted } from './started_steps.js';
import type { Workflows } from './state.js';
import { setFirstVersion } from './versions.js';

/** The fields that each of these commands has. */
export type WriteCommand = Pick<StepCommand, 'id' | 'lease' | 'generation'> &
  Partial<Pick<StepCommand, 'catches_abort' | 'version'>>;

/** The time and the feature level at which a command is checked. */
export type Moment = Pick<CommandContext, 'wall_ms' | 'level'>;

/** The answer to a command, or null if the command has ended the lease. */
export type StepResult = {
  /** The entries that the worker is to learn. */
  readonly entries: readonly SourcedEntry[];
  /** The indexes of the pending steps whose backoffs are over. */
  readonly due: readonly number[];
  /** False if the command was a repetition. */
  readonly is_new: boolean;
  /** Whether the message has an abort that has yet to fail a call of the handler. */
  readonly is_aborted: boolean;
  /** For a command with a start record: whether the action may start. */
  readonly is_begun?: boolean;
} | null;

/** A command that changes nothing, with its answer. */
export interface Answered {
  readonly result: StepResult;
}

/** The message of a command that has passed its checks. */
export interface Admitted {
  readonly delivery: Delivery;
  readonly journal: Journal | undefined;
}

/** The fields of an entry that depend on what it records. */
export type EntryContent = Pick<Entry, 'kind' | 'name_hash' | 'is_open' | 'time_ms'> &
  Partial<Pick<Entry, 'total' | 'acknowledged' | 'failed' | 'is_failure' | 'outer_hash' | 'start_rank'>> &
  Partial<Pick<Entry, 'must_succeed' | 'is_exhausted'>>;

/** The message of a command, or undefined if the command's lease has ended. Throws QueueError. */
export function findLeased(group: LeaseGroup, { id, lease, generation }: WriteCommand): Admitted | undefined {
  const delivery = group.unsettled.get(id);
  if (delivery?.lease !== lease || delivery.state !== DeliveryState.IN_FLIGHT) return undefined;
  const journals = workflowsOf(group)?.journals;
  const journal = journals?.get(group, id);
  const row = journal && journals?.sections.generation.get(journal);
  if (row !== undefined && locationOf(row) !== null && row.generation !== generation) {
    // An older worker cannot see the carried value, and would take this run for the first one.
    const problem = `the workflow has continued as new, so generation must be ${row.generation}`;
    throw new QueueError('invalid_argument', `${problem}: upgrade the worker`, false, 'generation');
  }
  return { delivery, journal };
}

/** The error of a command whose lease has ended. */
export function leaseLost(): QueueError {
  return new QueueError('lease_lost', 'the lease has ended, so the step is not recorded');
}

/** Throws QueueError unless an entry can answer a call of this kind. */
export function checkKind(entry: Entry, kind: number): void {
  const recorded = entry.is_failure ? 'failure' : STEP_KINDS[entry.kind];
  const problem = `the journal has a step of this name whose kind is "${recorded}"`;
  checkArgument(entry.kind === kind && !entry.is_failure, `${problem}: give this step another name`, 'name');
}

/** The most bytes that a journal takes at a feature level. */
export function bytesMaxAt(level: number): number {
  return JOURNAL_BYTES_MAX + (hasFeature(level, 'workflow_control') ? JOURNAL_SPARE_BYTES : 0);
}

/** Throws `workflow_limit` unless a journal has room for an entry of this size, in place of `earlier`. */
export function checkRoom(
  journal: Journal | undefined,
  earlier: Entry | undefined,
  bytes: number,
  level: number,
): void {
  checkLimit(
    (journal?.entries ?? 0) + Number(earlier === undefined),
    JOURNAL_ENTRIES_MAX,
    'a journal',
    'entries',
    'continue as new earlier',
  );
  checkLimit(
    (journal?.bytes ?? 0) + bytes - (earlier?.length ?? 0),
    bytesMaxAt(level),
    'a journal',
    'bytes',
    'record smaller values, or continue as new earlier',
  );
}

/** The answer to a repeated command. */
export function repeated(group: LeaseGroup, journal: Journal | undefined, entries: readonly Entry[]): Answered {
  const sourced = (journal && workflowsOf(group)?.journals.withSources(journal, entries)) ?? [];
  return {
    result: {
      entries: sourced,
      due: [],
      is_new: false,
      is_aborted: journal !== undefined && isAborted(group, journal),
    },
  };
}

/** The answer to a command that must not apply, because its workflow has to undo its steps. */
export const MUST_UNDO: Answered = { result: { entries: [], due: [], is_new: false, is_aborted: true } };

/** Makes the changes of one command to a journal. The command must call `save`. */
export class JournalWriter {
  readonly workflows: Workflows;
  readonly journal: Journal;
  readonly #group: LeaseGroup;
  readonly #delivery: Delivery;
  readonly #has_ranks: boolean;

  constructor(partition: Partition, group: LeaseGroup, { delivery, journal }: Admitted, command: WriteCommand) {
    this.workflows = useWorkflows(partition);
    const { journals, aborts } = this.workflows;
    this.journal = journal ?? journals.create(command.id);
    this.journal.phase = Phase.running;
    this.#group = group;
    this.#delivery = delivery;
    this.#has_ranks = hasFeature(partition.level, 'workflow_control');
    if (this.#has_ranks && journal?.finished === 0)
      journal.finished = inFinishedOrder(journals.entries.entriesOf(journal)).length;
    if (command.catches_abort) aborts.startCatching(group, this.journal);
    if (command.version) setFirstVersion(journals, this.journal, command.version);
  }

  /** Adds an entry, or replaces the open entry `earlier`. */
  put(content: EntryContent, { instance, offset, length, checksum }: RecordLocation, earlier?: Entry): Entry {
    const { journal, workflows } = this;
    const { entries } = workflows.journals;
    const { kind, name_hash, is_open, time_ms, total = 0, acknowledged = 0, failed = 0, is_failure = false } = content;
    const is_ranked = !is_open && this.#has_ranks;
    const next_rank = this.#has_ranks ? journal.finished + 1 : 0;
    const start_rank = earlier?.start_rank ?? Math.min(content.start_rank || next_rank, next_rank);
    journal.finished += Number(is_ranked);
    const entry = {
      position: earlier?.position ?? entries.nextKey(journal),
      kind,
      name_hash,
      is_open,
      time_ms,
      total,
      acknowledged,
      failed,
      rank: is_ranked ? journal.finished : 0,
      is_failure,
      is_pending: false,
      must_succeed: content.must_succeed ?? false,
      is_exhausted: content.is_exhausted ?? false,
      instance,
      offset,
      length,
      checksum,
      outer_hash: content.outer_hash ?? 0,
      start_rank,
    };
    entries.putEntry(entry);
    if (!is_open) removeStarted(workflows.journals, journal, name_hash);
    journal.entries += Number(earlier === undefined);
    journal.bytes += length - (earlier?.length ?? 0);
    workflows.step_count += Number(!is_open);
    return entry;
  }

  /** Notes the entry for which the message is about to be suspended. */
  setWait({ position }: Entry): void {
    this.journal.wait = position % ENTRY_PLACES;
  }

  /** A workflow that makes progress gets all of its attempts again. */
  resetAttempts(): void {
    this.#delivery.attempts = 1;
    this.#delivery.overruns = 0;
  }

  /** Stores the journal, and returns an answer with these entries. */
  save(entries: readonly Entry[] = [], due: readonly number[] = []): StepResult {
    const { journals } = this.workflows;
    journals.save(this.#group, this.journal);
    return {
      entries: journals.withSources(this.journal, entries),
      due,
      is_new: true,
      is_aborted: isAborted(this.#group, this.journal),
    };
  }
}

function isAborted(group: LeaseGroup, journal: Journal): boolean {
  return (
    group.sparse !== null && (group.isAborted(journal.key) || workflowsOf(group)?.aborts.isPendingIn(journal) === true)
  );
}
