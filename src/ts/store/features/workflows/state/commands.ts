/** The commands of workflows. */

import { isWait } from '../../../../protocol/queues/workflows.js';
import type { CommandTable } from '../../../host/partitions/command_call.js';
import { applyContinue } from './continue_as_new.js';
import { applySignal } from './signals.js';
import { workflowsOf } from './slot.js';
import { countChildren } from './spawns.js';
import { applyStepAndStart } from './start_records.js';
import { applyFailure, applyStep } from './steps.js';
import { applyUndo } from './undo_command.js';
import { applyWait } from './waits.js';

/** The commands of this feature. */
export const WORKFLOW_COMMANDS = {
  step(step, { partition, group_id, now }) {
    const group = partition.laneGroup(group_id);
    if (step.begin !== undefined) return applyStepAndStart(partition, group, step, step.begin, now);
    return (isWait(step.kind) ? applyWait : applyStep)(partition, group, step, now);
  },
  fail_step: (failure, { partition, group_id, now }) =>
    applyFailure(partition, partition.laneGroup(group_id), failure, now),
  undo: (undo, { partition, group_id, now }) => applyUndo(partition, partition.laneGroup(group_id), undo, now),
  continue_as_new: (command, { partition, group_id, now }) =>
    applyContinue(partition, partition.laneGroup(group_id), command, now),
  signal(signal, { partition, changes, now }) {
    const apply = (): number => applySignal(partition, signal, now);
    return signal.change === undefined ? apply() : changes.of(true).applyOnce(signal.change, apply);
  },
  children_ended: (command, { partition, now }) => countChildren(partition, command, now),
  notices_sent: (command, { partition }) => workflowsOf(partition)?.children.removeNotices(command) ?? 0,
  abort_children: (command, { partition, now }) => workflowsOf(partition)?.child_lifecycle.abort(command, now) ?? 0,
  drop_children: (command, { partition }) => workflowsOf(partition)?.child_lifecycle.drop(command) ?? 0,
  release_journals(through_ms, { partition, now }) {
    // The master may have computed the instant before the time was set back.
    workflowsOf(partition)?.releaseJournals(Math.min(through_ms, now.wall_ms));
    return null;
  },
} satisfies CommandTable;
