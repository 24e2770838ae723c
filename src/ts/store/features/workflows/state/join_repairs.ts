/**
 * Lets an operator repair a failed join or invoke with two redrives: of the failed children, and then of their parent. A
 * redrive from the spawn would give all children new keys, and so repeat the work of those that have succeeded.
 */
import type { EndedChild } from '../../../../protocol/messages.js';
import { ChildState, StepKind } from '../../../../protocol/queues/workflows.js';
import type { CommandContext } from '../../../queue/command.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import { namesOf } from './dependents.js';
import { ChildMark, type Entry, inFinishedOrder, type JournalNumber, REFUSAL } from './journal_rows.js';
import { type Journal, type Journals, Phase } from './journals.js';
import type { Parent, Part } from './spawned.js';
import type { Workflows } from './state.js';

/** Applies the reports of one command on children that count as failed already. */
export class Recoveries {
  readonly #workflows: Workflows;
  readonly #journals: Journals;
  readonly #now: CommandContext;
  /** By the number of a journal: the rank of its last join that has returned failures to the handler, or -1. */
  readonly #seen_ranks = new Map<number, number>();
  /** By the number of a journal: its `failedInvokesOf`. */
  readonly #failed_invokes = new Map<number, Set<number>>();

  constructor(workflows: Workflows, now: CommandContext) {
    this.#workflows = workflows;
    this.#journals = workflows.journals;
    this.#now = now;
  }

  /**
   * Notes whether such a child runs again, and counts its ack in place of its failure. The caller saves `parent`. Returns
   * true if a redriven child has ended for which the parent may be waiting.
   */
  report(group: LeaseGroup | undefined, parent: Parent, part: Part, child: EndedChild): boolean {
    const { number, state, failed, record, detail_bytes } = child;
    const { children, spawns, redriven_children } = this.#journals.sections;
    const journal = { number: parent.journal };
    const place = part.first_index + number - part.first_number;
    const [row, [spawn]] = [children.get(journal, place), spawns.list(journal, part.spawn_hash)];
    if (row === undefined || spawn === undefined) return false;
    const entry = this.#journals.find(journal, part.spawn_hash);
    const is_awaited = entry?.kind === StepKind.invoke && entry.is_pending;
    const is_joining = group !== undefined && this.#journals.waitOf(group, parent.id)?.must_succeed === true;
    // A child that can no longer recover may still have its mark.
    const may_recover = entry !== undefined && this.#mayRecover(group, parent, entry);
    const is_redriven = may_recover && state === ChildState.redriven;
    const change = Number(is_redriven) - Number((row.marks & ChildMark.is_redriven) !== 0);
    const count = (redriven_children.get(journal)?.count ?? 0) + change;
    if (change !== 0) {
      children.put({ ...row, marks: row.marks ^ ChildMark.is_redriven });
      redriven_children.put({ key: redriven_children.keyOf(journal), count });
    }
    if (!may_recover || state !== ChildState.ended || failed)
      return change < 0 && (is_awaited || (is_joining && count === 0));
    const failure_marks = spawn.failure_marks - (row.marks & ChildMark.is_refusal ? REFUSAL : 0);
    spawns.put({ ...spawn, acknowledged: spawn.acknowledged + 1, failed: spawn.failed - 1, failure_marks });
    parent.acknowledged += 1;
    parent.failed -= 1;
    parent.detail_bytes += detail_bytes;
    if (record.length === 0) children.clear(journal, place, place + 1);
    else children.put({ ...row, marks: 0, ...this.#now.locate(record) });
    if (entry.kind === StepKind.invoke && !entry.is_open)
      this.#journals.entries.putEntry({ ...entry, acknowledged: 1, failed: 0 });
    return is_awaited || (is_joining && (count === 0 || spawn.failed === 1));
  }

  /** Later runs must get the counts that a join has returned, and a failure to which the handler may have reacted. */
  #mayRecover(group: LeaseGroup | undefined, parent: Parent, entry: Entry): boolean {
    const [journals, journal] = [this.#journals, { number: parent.journal }];
    const hasReturnedFailures = ({ kind, must_succeed, failed }: Entry): boolean =>
      kind === StepKind.join && !must_succeed && failed > 0;
    const seen_rank =
      this.#seen_ranks.get(journal.number) ??
      inFinishedOrder(journals.entries.entriesOf(journal)).findLast(hasReturnedFailures)?.rank ??
      -1;
    this.#seen_ranks.set(journal.number, seen_rank);
    if (seen_rank >= entry.start_rank) return false;
    if (entry.kind !== StepKind.invoke) return entry.kind === StepKind.spawn;
    if (this.#workflows.undos.has(journal)) return false;
    if (entry.is_open) return true;
    const dead = group && deadJournal(journals, group, parent.id);
    if (dead === undefined) return false;
    const names = this.#failed_invokes.get(dead.number) ?? failedInvokesOf(this.#workflows, dead);
    this.#failed_invokes.set(dead.number, names);
    return names.has(entry.name_hash);
  }
}

/** The journal of a message that is a dead letter, or has not been delivered since its redrive. */
function deadJournal(journals: Journals, group: LeaseGroup, id: number): Journal | undefined {
  const journal = journals.get(group, id);
  if (journal === undefined || group.unsettled.get(id) !== undefined) return undefined;
  const is_redriven = journals.sections.restart.get(journal) !== undefined;
  return is_redriven || journal.phase === Phase.forwarded || group.dead.firstWithId(id) ? journal : undefined;
}

/**
 * The names of the invokes whose children have failed, and after whose ends no step has begun. A redrive opens them again.
 * In a workflow with undos, an invoke waits for its dead child instead, and a refusal starts the undos.
 */
export function failedInvokesOf({ journals, undos, aborts }: Workflows, journal: Journal): Set<number> {
  const entries = journals.entries.entriesOf(journal);
  const recorded = namesOf(entries);
  const has_begun = journals.sections.started.list(journal).some(({ name_hash }) => !recorded.has(name_hash));
  if (has_begun || undos.has(journal) || aborts.isPendingIn(journal)) return new Set();
  const last_start = entries.reduce(
    (last, { start_rank }) => Math.max(last, start_rank || Number.POSITIVE_INFINITY),
    0,
  );
  return namesOf(
    entries.filter(({ kind, failed, rank }) => kind === StepKind.invoke && failed > 0 && rank >= last_start),
  );
}

/** Whether the child of an invoke counts as failed, and runs again. */
export function isInvokeRedriven({ sections }: Journals, journal: JournalNumber, first_index = 0): boolean {
  return ((sections.children.get(journal, first_index)?.marks ?? 0) & ChildMark.is_redriven) !== 0;
}

/** Whether a child that counts as failed has been redriven, and has not ended since. */
export function hasRedrivenChildren({ journals }: Workflows, journal: Journal): boolean {
  return Boolean(journals.sections.redriven_children.get(journal)?.count);
}

/** Leaves the children of removed spawns out of the number of redriven ones. No report on them changes it any more. */
export function recountRedrivenChildren({ sections }: Journals, journal: Journal): void {
  const { children, spawns, redriven_children } = sections;
  const earlier = redriven_children.get(journal);
  if (!earlier?.count) return;
  const first_indexes = new Map(spawns.list(journal).map(({ name_hash, first_index }) => [name_hash, first_index]));
  let count = 0;
  for (const { key, spawn_hash, marks } of children.from(journal, 0)) {
    const first_index = marks & ChildMark.is_redriven ? first_indexes.get(spawn_hash) : undefined;
    if (first_index !== undefined && key >= children.keyOf(journal, first_index)) count += 1;
  }
  redriven_children.put({ ...earlier, count });
}

/** The name of a join that has failed, and after which no step has begun, or else 0. A redrive tries it again. */
export function failedJoinOf({ sections }: Journals, journal: Journal, entries: readonly Entry[]): number {
  const last = inFinishedOrder(entries).at(-1);
  if (last?.kind !== StepKind.join || !last.must_succeed || last.acknowledged === last.total) return 0;
  const finished = namesOf(inFinishedOrder(entries));
  const begun = [...entries, ...sections.started.list(journal), ...sections.starts.list(journal)];
  return begun.every(({ name_hash }) => finished.has(name_hash)) ? last.name_hash : 0;
}
