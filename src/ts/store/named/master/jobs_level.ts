/** Checks whether a Paxos group may use what feature levels 3 and 4 introduced. A level never falls, so a yes stays true. */
import { CONTROL_LEVEL, JOBS_LEVEL } from '../../../paxos/features/levels.js';
import type { QueueEntry } from '../../../protocol/messages.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import { controlSettingOf, jobsSettingOf } from '../../../protocol/queues/settings.js';
import { RetCode } from '../../../protocol/ret_code.js';
import { refusal } from '../../../replica/leadership/mastership.js';
import { type QueueContext, RefusalError } from '../context.js';

/** Whether a Paxos group has reached feature level 3. */
export function hasJobsLevel({ options }: QueueContext, paxos_group: number): boolean {
  return options.log.featureLevel(paxos_group) >= JOBS_LEVEL;
}

/**
 * Throws `upgrade_required`, with the command to run, unless a Paxos group has reached feature level 3. `feature` is
 * the subject of the message, such as "a priority". Only the group's master knows the level for certain.
 */
export function checkJobsLevel(context: QueueContext, paxos_group: number, feature: string): void {
  checkLevel(context, paxos_group, JOBS_LEVEL, feature);
}

/** Whether a Paxos group has reached feature level 4. */
export function hasControlLevel({ options }: QueueContext, paxos_group: number): boolean {
  return options.log.featureLevel(paxos_group) >= CONTROL_LEVEL;
}

/** Like `checkJobsLevel`, for feature level 4. */
export function checkControlLevel(context: QueueContext, paxos_group: number, feature: string): void {
  checkLevel(context, paxos_group, CONTROL_LEVEL, feature);
}

/** Checks the levels that the settings of a queue and of its groups need. */
export function checkLevelOfSettings(context: QueueContext, paxos_group: number, queue: QueueEntry): void {
  const [control_setting, jobs_setting] = [controlSettingOf(queue), jobsSettingOf(queue)];
  if (control_setting !== undefined) checkControlLevel(context, paxos_group, control_setting);
  if (jobs_setting !== undefined) checkJobsLevel(context, paxos_group, jobs_setting);
}

function checkLevel(
  { options: { log, view } }: QueueContext,
  paxos_group: number,
  level: number,
  feature: string,
): void {
  if (log.featureLevel(paxos_group) >= level) return;
  // A new cluster raises its level by itself, shortly after its first election.
  if ((log.initial_level ?? 0) >= level) throw new RefusalError(refusal(RetCode.NO_MASTER));
  throw new QueueError(
    'upgrade_required',
    `${feature} needs feature level ${level}, but store ${view().store_id} is at level ` +
      `${log.featureLevel(paxos_group)}: upgrade every node, then run "phxqueue cluster upgrade"`,
  );
}
