/** Journals last as long as they must, joins count the first outcome of each child, and no wake-up is lost. */
import { decode } from '../../../../../src/ts/protocol/messages.js';
import { hasOutcome } from '../../../../../src/ts/protocol/queues/workflows.js';
import { isUnread } from '../../../../../src/ts/store/features/workflows/state/journal_rows.js';
import { workflowsOf } from '../../../../../src/ts/store/features/workflows/state/slot.js';
import { isSweeping } from '../../../../../src/ts/store/host/partitions/tick.js';
import type { Facts } from '../facts.js';
import type { Change, Observer } from '../observer.js';
import { type Job, placeOf } from '../view.js';
import { causesOfEnd, replays } from './causes.js';

/** Only a replay clears the journal of a message that may run again, and it always does. */
export function checkJournals(change: Change, observer: Observer): void {
  const { command, before, after, partition, leased } = change;
  const { facts } = observer;
  for (const [name, was] of before) {
    const is = after.get(name);
    // A replay does not affect a message that still awaits its first lease.
    const is_waiting = was.copies
      .slice(Number(was.is_taken))
      .some(({ position }) => position === was.original?.position);
    const is_restarted = replays(change, was) && (!is_waiting || command.replay?.renewal);
    if (is_restarted && was.journal.length > 0) facts.add('replayed', name, was.original?.position);
    const keeps_keys = !command.replay?.renewal && !facts.last('renewing', name);
    if (facts.last('replayed', name) && keeps_keys && was.is_stable && was.unfinished_children > 0)
      facts.add('keeps_journal', name);

    if (was.journal.length === 0 || !partition.groups.has(was.group.entry.group_id)) continue;
    if (is?.journal.length && is.journal_number === was.journal_number) {
      const kept = was.journal.filter((row) => 'kind' in row && !row.is_open);
      const is_intact = kept.every(({ name_hash, checksum }) =>
        is.journal.some((each) => each.name_hash === name_hash && each.checksum === checksum),
      );
      observer.check(is_intact, 'a recorded step never changes', was);
      continue;
    }
    const is_moving = partition.settings.dead_letter_queue !== '' && command.dead_letters?.before;
    const is_needed = is?.is_open || is?.dead_letters || is_moving;
    // A replay may pass on the signals in two steps.
    if (
      is?.is_stable &&
      is.journal.length > 0 &&
      !was.journal.some((row) => 'kind' in row) &&
      !facts.last('replayed', name)
    )
      continue;
    // A lease can record a step until the replay reaches it, and may have ended by the time that the keys change.
    const is_renewed = is && is.renewal !== was.renewal && facts.all('renewing', name).includes(is.renewal);
    const is_reached = (is_waiting && was.is_taken) || is_renewed;
    observer.check(!is_needed || is_reached || facts.last('replayed', name), 'only a replay clears a journal', was);
    noteCleared(was, facts);
  }
  for (const job of leased) {
    // The replayed copy may have been discarded before the replay reached it.
    const is_original = job.status?.ref.position === facts.last('replayed', job.name);
    observer.check(!is_original || facts.last('keeps_journal', job.name), 'a replay clears the journal', job);
  }
}

/** Compares what parents learn with what has happened to their children. */
export function checkChildren(change: Change, observer: Observer): void {
  const { command, before, after, partition } = change;
  const { facts } = observer;
  for (const [name, was] of before) {
    const [is, { label, parent }] = [after.get(name), was.content];
    // The abort of a dead letter reaches its children too.
    if (!was.is_open && !was.is_aborted && (is?.is_aborted || is?.is_marked))
      for (const child of childrenOf(was, facts)) facts.add('orphaned', child);
    if (!was.is_open || !partition.groups.has(was.group.entry.group_id)) continue;
    const is_child = parent?.child_group_id === was.group.entry.group_id;
    if (is_child && command.abort_children?.ids.includes(was.id))
      observer.checkAcross(facts.count('orphaned', label) > 0, 'only an aborted parent aborts its children', was);
    if (is?.is_open && is.copies.length >= was.copies.length) continue;
    const outcomes = causesOfEnd(change, was, observer).map(({ outcome }) => outcome);
    if (outcomes.length > 0) noteEnd(was, outcomes, facts);
  }
  for (const { number, record, state } of command.children_ended?.children ?? []) {
    const label = String(facts.last('child', `${placeOf(partition)} ${number}`));
    if (!hasOutcome(state) || facts.last('counted', label)) continue;
    facts.add('counted', label);
    const outcome = decode('ChildOutcome', record).outcome || 'acknowledged';
    // A purge reaches children in later steps, which a replay can overtake.
    const is_certain = observer.restores === 0 && !String(facts.all('ended', label)[0]).includes('purged');
    const ends = facts
      .all('ended', label)
      .slice(0, is_certain ? 1 : undefined)
      .join();
    observer.check(
      ends.includes(outcome) || (outcome === 'lost' && observer.has_lost_writes),
      'a join counts the first outcome',
      `${label} is ${outcome} after "${ends}"`,
    );
  }
}

/** No workflow waits for something that has happened. */
export function checkWaits({ after, command, before }: Change, observer: Observer): void {
  const { facts } = observer;
  for (const job of after.values()) {
    const { id, name, status, journal, group, unfinished_children } = job;
    if (command.signal?.id === id && before.get(name)?.is_open)
      observer.check(
        journal.some(({ name_hash }) => name_hash === command.signal?.name_hash),
        'every unfinished group gets a signal',
        job,
      );
    const is_awaited = workflowsOf(group)?.children.unfinished.get(id)?.group_id === group.entry.group_id;
    observer.check(!is_awaited || job.is_open || isSweeping(job.partition), 'a finished child reports', job);
    if (journal.length === 0) continue;
    const { length } = childrenOf(job, facts).filter((label) => !facts.last('counted', label));
    observer.check(unfinished_children === length, 'a parent counts each child once', job);
    observer.check(status?.waiting_for !== 'children' || length > 0, 'the last child wakes its parent', job);
    if (status?.waiting_for !== 'signal') continue;
    const wait = workflowsOf(group)?.journals.waitOf(group, id);
    observer.check(
      !journal.some((row) => !('kind' in row) && isUnread(row) && row.name_hash === wait?.name_hash),
      'a signal wakes its workflow',
      job,
    );
  }
}

/** Checks, after a time without requests, that the aborts of parents have reached their children. */
export function checkOrphans(observer: Observer): void {
  const { facts } = observer;
  for (const job of observer.jobs) {
    const { label, parent } = job.content;
    // The copy that a restore has repeated is nobody's child.
    if (parent?.child_group_id !== job.group.entry.group_id || facts.count('stored', label) > 1) continue;
    const must_stop = facts.last('orphaned', label) && !facts.last('ended', label);
    observer.check(!must_stop || job.is_aborted, 'an abort reaches the children', job);
  }
}

/** Notes that a job has ended with one of these outcomes. */
export function noteEnd(job: Job, outcomes: readonly string[], facts: Facts): void {
  const { label, parent } = job.content;
  if (parent?.child_group_id === job.group.entry.group_id) facts.add('ended', label, outcomes.join());
  if (outcomes[0] === 'aborted') for (const child of childrenOf(job, facts)) facts.add('orphaned', child);
}

/** Notes that a job has lost its journal. */
export function noteCleared({ name }: Job, facts: Facts): void {
  facts.add('replayed', name, false);
  facts.add('children', name, '');
}

function childrenOf({ name }: Job, facts: Facts): string[] {
  return String(facts.last('children', name) ?? '')
    .split(' ')
    .filter(Boolean);
}
