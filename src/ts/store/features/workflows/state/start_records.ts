/** Records that a step is about to start. A command that is refused changes nothing. */
import type { StartRecord, StepCommand } from '../../../../protocol/messages.js';
import { checkArgument } from '../../../../protocol/queues/errors.js';
import { checkLimit, DECLARED_STEPS_MAX, StepKind } from '../../../../protocol/queues/workflows.js';
import type { CommandContext } from '../../../queue/command.js';
import { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { renewalOf } from '../../identities/state/identities.js';
import { AbortState } from './aborts.js';
import type { StartRow } from './journal_rows.js';
import { type Admitted, findLeased, JournalWriter, leaseLost, repeated, type StepResult } from './journal_writer.js';
import { workflowsOf } from './slot.js';
import { addStarted, isNewStart } from './started_steps.js';
import { applyStep } from './steps.js';
import { NO_UNDOS, StartState } from './undos.js';

/** A start that has passed its checks. */
interface CheckedStart extends Admitted {
  /** Only a `new` start changes the journal. The action of a `stopped` one must not run. */
  readonly verdict: 'new' | 'known' | 'stopped';
  /** The record of a final step that begins again after a refusal or a redrive. */
  readonly earlier?: StartRow | undefined;
}

/** Checks a start. Throws QueueError. This changes nothing, so the master also calls it before it proposes. */
export function checkStart(
  partition: Partition,
  group: LeaseGroup,
  command: StepCommand,
  { name_hash, undo_hash, is_plain }: StartRecord,
): CheckedStart {
  const { id, lease } = command;
  const leased = findLeased(group, command);
  // A replay would remove the record while the action runs.
  if (leased === undefined || (group instanceof LaneGroup && group.is_behind && group.sparse?.awaitsReplay(id)))
    throw leaseLost();
  const { delivery, journal } = leased;
  const workflows = workflowsOf(group);
  if (is_plain) {
    const is_new = !workflows || !journal || isNewStart(workflows.journals, journal, name_hash, command.version);
    return { delivery, journal, verdict: is_new ? 'new' : 'known' };
  }
  if (!workflows?.undos.has(journal)) checkFirstStart(partition, group, id);
  if (group.isAbortRequested(id) || workflows?.undos.isUndoing(journal))
    return { delivery, journal, verdict: 'stopped' };
  if (workflows === null || journal === undefined) return { delivery, journal, verdict: 'new' };
  const { starts } = workflows.journals.sections;
  // A deployment may have given a final step an undo, or the reverse. The step then has a record of each kind.
  const earlier = starts.list(journal, name_hash).find((each) => each.undo_hash === undo_hash);
  if (earlier === undefined) {
    const count = starts.nextKey(journal) - starts.keyOf(journal) + 1;
    checkLimit(count, DECLARED_STEPS_MAX, 'a journal', 'steps with undo or final', 'continue as new earlier');
    return { delivery, journal, verdict: 'new' };
  }
  // A late copy must not take a refusal back, and an invoke that has its child sends no other.
  const stays_refused =
    earlier.state === StartState.refused &&
    (earlier.lease === lease || workflows.journals.find(journal, name_hash)?.kind === StepKind.invoke);
  return { delivery, journal, earlier, verdict: earlier.state === StartState.open || stays_refused ? 'known' : 'new' };
}

/** Records the value of a step, if the command has one, and then the start of the next. Throws QueueError. */
export function applyStepAndStart(
  partition: Partition,
  group: LeaseGroup,
  command: StepCommand,
  start: StartRecord,
  now: CommandContext,
): StepResult {
  const { verdict, delivery, journal, earlier } = checkStart(partition, group, command, start);
  const result =
    command.name_hash === 0 ? repeated(group, journal, []).result : applyStep(partition, group, command, now);
  if (verdict === 'new') {
    const admitted = { delivery, journal: workflowsOf(group)?.journals.get(group, command.id) };
    const writer = new JournalWriter(partition, group, admitted, command);
    if (start.is_plain) {
      addStarted(writer.workflows.journals, writer.journal, start, command, now);
      writer.save();
    } else addStart(writer, group, start, earlier, now);
  }
  return result && { is_begun: verdict !== 'stopped', ...result };
}

function addStart(
  writer: JournalWriter,
  group: LeaseGroup,
  { name_hash, undo_hash, record }: StartRecord,
  earlier: StartRow | undefined,
  now: CommandContext,
): void {
  const { journal, workflows } = writer;
  const { starts } = workflows.journals.sections;
  const key = earlier?.key ?? starts.nextKey(journal);
  starts.put({ key, name_hash, undo_hash, state: StartState.open, lease: 0, ...now.locate(record) });
  workflows.aborts.startCatching(group, journal);
  writer.save();
  const state = workflows.undos.of(journal) ?? { ...NO_UNDOS };
  state.has_undos = true;
  if (undo_hash !== 0) {
    state.had_undo = true;
    state.pending += 1;
    workflows.child_lifecycle.reportUndo(group, journal.key);
  } else if (earlier?.state !== StartState.removed) state.finals += 1;
  workflows.undos.save(group, journal, state);
}

/** Throws QueueError unless a message can have undos. */
function checkFirstStart(partition: Partition, group: LeaseGroup, id: number): void {
  const subject = 'a step with an undo, or a final step,';
  const queue = `queue "${partition.queue.name}"`;
  checkArgument(
    partition.hasStableKeys(id) || renewalOf(group, id) !== 0,
    `${subject} needs a stable key, and ${queue} stored this message without one: redrive it with new_keys`,
    'begin',
  );
  checkArgument(
    group.settings.retention_ms === 0,
    `${subject} needs messages that do not expire: set retention_ms to 0 for ${queue} and its group`,
    'begin',
  );
  checkArgument(
    workflowsOf(group)?.aborts.stateOf(group, id) !== AbortState.caught,
    `${subject} cannot follow a caught abort: remove that option from the steps of the clean-up`,
    'begin',
  );
}
