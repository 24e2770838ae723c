/** Finds the entries that a redrive removes from a journal, and the steps that get new keys. */
import { isWait, StepKind } from '../../../../protocol/queues/workflows.js';
import { type Entry, inFinishedOrder } from './journal_rows.js';

/** What a redrive does to a journal. Both sets have the hashes of names. */
export interface Removal {
  readonly removed: ReadonlySet<number>;
  /** The steps that are to have their effects again. */
  readonly renewed: ReadonlySet<number>;
  /** The entries that stay although they began after a removed one, so that their starts have no rank any more. */
  readonly unordered?: ReadonlySet<number>;
}

/** The removal of a redrive from a step. */
export function removalFrom(entries: readonly Entry[], name_hash: number): Removal {
  const removed = removedFrom(entries, name_hash);
  return { removed, renewed: namesOf(entries.filter((each) => removed.has(each.name_hash) && hadEffect(each))) };
}

/** The names of an entry, of the steps inside it, and of the entries that could depend on it. */
export function removedFrom(entries: readonly Entry[], name_hash: number): Set<number> {
  const first = entries.find((each) => each.name_hash === name_hash);
  const nested = entries.filter(({ outer_hash }) => outer_hash !== 0 && outer_hash === name_hash);
  // A step that has only failed attempts is not recorded.
  if (first === undefined || (first.is_open && first.kind === StepKind.run)) return namesOf(nested);
  const order = inFinishedOrder(entries);
  // An open entry has no outcome, but a join may have counted its children.
  const countsChildren = ({ kind, position }: Entry) => kind === StepKind.join && position > first.position;
  const cause = first.is_open ? order.find((each) => hasChildren(first) && countsChildren(each)) : first;
  const finished = cause === undefined ? [] : order.slice(order.indexOf(cause));
  const open = entries.filter(({ is_open, position }) => is_open && position >= first.position);
  const others = entries.filter((each) => each !== first && each.name_hash !== first.outer_hash);
  const beside = namesOf(others.filter((each) => beganBefore(each, cause)));
  const later = [...finished, ...open].filter(
    (each) => !beside.has(each.name_hash) && (each.is_failure || !beside.has(each.outer_hash)),
  );
  return namesOf([first, ...nested, ...later]);
}

/**
 * Whether an entry with an effect began before another was finished, if that ever was. Waits and recorded failures are
 * left out: a join may count removed children, and a failure may be that of an abort which the redrive drops.
 */
function beganBefore({ kind, is_failure, start_rank }: Entry, other: Entry | undefined): boolean {
  if (isWait(kind) || is_failure) return false;
  return other === undefined || (start_rank > 0 && start_rank <= other.rank);
}

/** Whether an entry is a spawn or an invoke that has stored a child. */
export function hasChildren({ kind, total }: Entry): boolean {
  return total > 0 && (kind === StepKind.spawn || kind === StepKind.invoke);
}

/** A step without a value may or may not have had its effect, and only its old key keeps it from having that twice. */
function hadEffect(entry: Entry): boolean {
  return hasChildren(entry) || (entry.kind === StepKind.run && !entry.is_open && !entry.is_failure);
}

/** The hashes of the names of some entries or rows. */
export function namesOf(entries: readonly { readonly name_hash: number }[]): Set<number> {
  return new Set(entries.map(({ name_hash }) => name_hash));
}
