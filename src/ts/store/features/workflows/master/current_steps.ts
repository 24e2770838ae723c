/** Tells at which step a workflow is: the one that it runs, at which it waits, or in which it has failed. */
import type { QueueTarget, ReportStepsRequest } from '../../../../protocol/messages.js';
import { checkBatch } from '../../../../protocol/queues/limits.js';
import { checkStepName } from '../../../../protocol/queues/workflows.js';
import { hashOf } from '../../../delivery/names.js';
import type { QueueContext } from '../../../host/context.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { RecordLocation } from '../../../queue/tables/message_ref.js';
import { workflowsOf } from '../state/slot.js';

/** The records that have the names of a message's steps. */
export type StepRecords = Readonly<Record<'waiting_step' | 'failed_step', RecordLocation | undefined>>;

/** Handles a ReportSteps request. Returns the number of steps whose leases have not ended. */
export function reportSteps(context: QueueContext, target: QueueTarget, { steps }: ReportStepsRequest): number {
  checkBatch(steps.length);
  for (const { name } of steps) checkStepName(name);
  const group = context.partition(target).group(target.group_id);
  const current = steps.filter(({ id, lease }) => lease > 0 && group.unsettled.get(id)?.lease === lease);
  for (const { id, lease, name } of current) context.holders.runs(group, id, lease, name);
  return current.length;
}

/** Whether a step has been recorded. No report takes its name back, and one may even arrive after its record. */
export function isRecorded(group: LeaseGroup, id: number, name: string): boolean {
  const journals = workflowsOf(group)?.journals;
  return journals?.find(journals.get(group, id), hashOf(name))?.is_open === false;
}

/** Returns undefined unless a message waits at a step, or has failed in one. */
export function stepRecordsOf(group: LeaseGroup | undefined, id: number): StepRecords | undefined {
  const journals = workflowsOf(group)?.journals;
  if (group === undefined || journals === undefined) return undefined;
  const [waiting_step, failed_step] = [journals.waitOf(group, id), journals.failedStepOf(group, id)];
  return (waiting_step ?? failed_step) && { waiting_step, failed_step };
}
