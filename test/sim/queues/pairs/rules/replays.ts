/** With stable keys, a replay takes dead letters and keeps signals, and only `new_keys` changes a message's keys. */
import { isTimeout, type Signal } from '../../../../../src/ts/store/features/workflows/state/journal_rows.js';
import type { Change, Observer } from '../observer.js';
import type { Job } from '../view.js';
import { replays } from './causes.js';

/** Checks that a replayed message has no other way left to run, and has all its signals. */
export function checkStableReplays({ before, after, leased, partition }: Change, observer: Observer): void {
  for (const job of leased.filter(({ partition, id }) => partition.hasStableKeys(id))) {
    // A dead letter that is moving stays here for a moment, even if its copy has come back.
    const is_moving = partition.settings.dead_letter_queue !== '';
    observer.check(job.dead_letters === 0 || is_moving, 'a replay takes its dead letter', job);
    observer.check(job.copies.length === 1, 'a replay takes the place of a redrive', job);
  }
  for (const [name, was] of before) {
    const is = after.get(name);
    if (!was.is_stable || !is?.is_open) continue;
    observer.check(signalsOf(is).startsWith(signalsOf(was)), 'a replay keeps the signals in their order', was);
  }
}

/** Compares each job's renewal with those that the commands may have given it. */
export function checkRenewals(change: Change, observer: Observer): void {
  const { command, before, after, leased } = change;
  const { facts } = observer;
  for (const [name, is] of after) {
    const was = before.get(name);
    if (command.replay?.renewal && replays(change, was ?? is)) {
      facts.add('renewing', name, command.replay.renewal);
      facts.add('keeps_journal', name, false);
    }
    const pending = facts.last('renewing', name);
    const allowed = renewalsAfter(change, was, is, observer);
    observer.check(allowed.includes(is.renewal) || is.renewal === pending, 'only new_keys changes the keys', is);
    if (is.renewal !== (was?.renewal ?? 0) && is.renewal !== pending) facts.add('keeps_journal', name);
    if (is.dead_letters > (was?.dead_letters ?? 0)) facts.add('died_with', name, is.renewal);
    if (pending && (pending === is.renewal || !is.is_open)) facts.add('renewing', name, false);
  }
  for (const job of leased) observer.check(!facts.last('renewing', job.name), 'a replay renews its message', job);
}

/** The renewals that a job may have after a command, apart from that of a replay. */
function renewalsAfter({ command }: Change, was: Job | undefined, is: Job, { facts, restores }: Observer): unknown[] {
  const { dead_letters, send } = command;
  const present = was?.renewal ?? 0;
  if (is.original === undefined && is.dead_letters === 0) return [0];
  if (dead_letters?.redrive && is.dead_letters < (was?.dead_letters ?? 0))
    return [(is.is_open && dead_letters.renewal) || present];
  const { ids = [], group_ids = [], renewals = [] } = send?.returned ?? {};
  const own = [...ids.keys()].filter((at) => ids[at] === is.id && group_ids[at] === is.group.entry.group_id);
  if (own.length === 0 || (was?.is_open && was.is_stable)) return [present];
  // Without stable keys, a message returns beside its replay.
  if (was?.is_open) return [present, ...own.map((at) => renewals[at])];
  // A restore can leave a copy in the dead-letter queue whose death it has taken back.
  if (restores > 0) return [is.renewal];
  const earlier = present === 0 ? facts.all('died_with', is.name) : [present];
  // A message that does not run again, for example because it is aborted, may keep its renewal.
  return [...own.flatMap((at) => renewals[at] || earlier), ...(is.is_open ? [] : [present, ...earlier])];
}

function signalsOf({ journal }: Job): string {
  const signals = journal.filter((row): row is Signal => !('kind' in row) && !isTimeout(row));
  return signals.map(({ name_hash, time_ms, is_late }) => `${name_hash} ${time_ms} ${is_late};`).join('');
}
