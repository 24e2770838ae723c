/**
 * The plain steps whose actions have started, and which have no outcome yet. Deliveries list them, so that a worker
 * notices if a deployment has renamed one.
 */
import type { StartRecord, StepCommand } from '../../../../protocol/messages.js';
import { STARTED_STEPS_MAX } from '../../../../protocol/queues/workflows.js';
import type { CommandContext } from '../../../queue/command.js';
import type { JournalNumber } from './journal_rows.js';
import type { Journal, Journals } from './journals.js';

/** Whether the start of a plain step changes a journal. That of a step beyond the limit is left out. */
export function isNewStart(journals: Journals, journal: Journal, name_hash: number, version: number): boolean {
  if (journals.find(journal, name_hash)?.is_open === false) return false;
  const rows = journals.sections.started.list(journal);
  const earlier = rows.find((each) => each.name_hash === name_hash);
  return earlier === undefined ? rows.length < STARTED_STEPS_MAX : earlier.version < version;
}

/** Stores a start for which `isNewStart` holds. */
export function addStarted(
  { sections: { started } }: Journals,
  journal: JournalNumber,
  { name_hash, record }: StartRecord,
  { version }: StepCommand,
  now: CommandContext,
): void {
  const rows = started.list(journal);
  const gap = rows.findIndex(({ key }, place) => key !== started.keyOf(journal, place));
  const key =
    rows.find((each) => each.name_hash === name_hash)?.key ?? started.keyOf(journal, gap < 0 ? rows.length : gap);
  started.put({ key, name_hash, version, ...now.locate(record) });
}

/** Drops the start of a step that has an outcome now. */
export function removeStarted({ rows, sections }: Journals, journal: JournalNumber, name_hash: number): void {
  for (const { key } of sections.started.list(journal, name_hash)) rows.remove(key);
}
