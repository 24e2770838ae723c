/** The version under which a workflow began. A journal without the row `version` began under version 0, or not yet. */
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Journal, Journals } from './journals.js';

/** The version of a workflow, or undefined if it has not begun. Signals and aborts alone do not begin it. */
export function versionOf({ sections }: Journals, journal: Journal): number | undefined {
  const row = sections.version.get(journal);
  if (row !== undefined) return row.version;
  if (journal.entries > 0 || (sections.generation.get(journal) ?? sections.undo.get(journal))) return 0;
  return sections.started.list(journal).length > 0 ? 0 : undefined;
}

/** Stores the version of a write, unless the workflow has begun. */
export function setFirstVersion(journals: Journals, journal: Journal, version: number): void {
  if (versionOf(journals, journal) === undefined) setVersion(journals, journal, version);
}

/** Replaces the version of a workflow that has begun. */
export function setVersion({ sections }: Journals, journal: Journal, version: number): void {
  if (version > 0) sections.version.put({ key: sections.version.keyOf(journal), version });
  else sections.version.clear(journal);
}

/**
 * The version that a redrive or a replay must keep. A journal without entries needs a row for version 0, which only a
 * queue with `stable_keys` spends on every workflow.
 */
export function lastingVersionOf(
  journals: Journals,
  { settings }: LeaseGroup,
  journal: Journal | undefined,
): number | undefined {
  const version = journal && versionOf(journals, journal);
  return settings.stable_keys ? version : version || undefined;
}

/** Gives a journal its earlier version back, after a redrive or a replay has removed entries. */
export function keepVersion(journals: Journals, journal: Journal, version: number | undefined): void {
  const { version: section } = journals.sections;
  if (version !== undefined && version !== versionOf(journals, journal))
    section.put({ key: section.keyOf(journal), version });
}

/** Lets an empty journal take the version of its next write. One that has a generation keeps its version. */
export function forgetVersion(journals: Journals, journal: Journal): void {
  const { generation, version } = journals.sections;
  if (generation.get(journal) !== undefined) return;
  version.clear(journal);
  // The journal may have no other row to reserve its number.
  journals.forgetFailedStep(journal);
}
