import type { Journal, Journals } from './journals.js';
import type { Spawned } from './spawned.js';

/** Marks the children of some spawns as replaced. Those from before a `continueAsNew` have lower numbers, and stay. */
export function replaceChildren(
  { journals, spawned }: { readonly journals: Journals; readonly spawned: Spawned },
  journal: Journal,
  names: ReadonlySet<number>,
): void {
  const spawns = journals.sections.spawns.list(journal).filter(({ name_hash }) => names.has(name_hash));
  if (spawns.length === 0) return;
  const first_numbers = new Map(spawns.map(({ name_hash, first_number }) => [name_hash, first_number]));
  for (const part of spawned.partsOf(journal.parent)) {
    const first_number = first_numbers.get(part.spawn_hash);
    // A clean-up that runs again replaces its children like any other step.
    if (first_number !== undefined && first_number <= part.first_number) spawned.replace({ ...part, is_clean_up: 0 });
  }
}
