/** Checks whether a Paxos group may use what feature level 3 introduced. A level never falls, so a yes stays true. */
import { JOBS_LEVEL } from '../../../paxos/features/levels.js';
import { QueueError } from '../../../protocol/queues/errors.js';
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
  if (hasJobsLevel(context, paxos_group)) return;
  const { log, view } = context.options;
  // A new cluster raises its level by itself, shortly after its first election.
  if ((log.initial_level ?? 0) >= JOBS_LEVEL) throw new RefusalError(refusal(RetCode.NO_MASTER));
  throw new QueueError(
    'upgrade_required',
    `${feature} needs feature level ${JOBS_LEVEL}, but store ${view().store_id} is at level ` +
      `${log.featureLevel(paxos_group)}: upgrade every node, then run "phxqueue cluster upgrade"`,
  );
}
