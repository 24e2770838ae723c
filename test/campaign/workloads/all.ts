/** The list of workloads. */
import { POSTGRES } from '../../../harness/postgres.js';
import { HAS_PYTHON } from '../../../harness/python.js';
import type { Context, Workload } from '../workload.js';
import { backups } from './backups.js';
import { bulk } from './bulk.js';
import { dedup } from './dedup.js';
import { discards } from './discards.js';
import { limits, priorities } from './limits.js';
import { moves } from './moves.js';
import { orders } from './orders.js';
import { pythonSends } from './python_sends.js';
import { deadLetters, replays } from './redeliveries.js';
import { delays, schedules } from './timers.js';
import { aborts, sagas, workflows } from './workflows.js';

/** A workload that has not been set up. */
export interface Entry {
  readonly name: string;
  readonly create: (context: Context) => Promise<Workload>;
  /** Whether its rules hold only from feature level 5. */
  readonly needs_upgrade?: boolean;
}

/** Returns the workloads of a campaign. A light one has only orders and workflows. */
export async function chooseWorkloads(is_light: boolean): Promise<Entry[]> {
  const main: Entry[] = [
    { name: 'orders', create: orders },
    { name: 'workflows', create: workflows },
  ];
  if (is_light) return main;
  // A light campaign does not load the AWS SDK and the PostgreSQL driver.
  const [{ sqs }, { payments }] = await Promise.all([import('./sqs.js'), import('./outbox.js')]);
  return [
    ...main,
    { name: 'dedup', create: dedup },
    { name: 'delays', create: delays },
    { name: 'schedules', create: schedules },
    { name: 'dead_letters', create: (context) => deadLetters(context, 'failing', null), needs_upgrade: true },
    { name: 'dead_letter_queue', create: (context) => deadLetters(context, 'forwarding', 'dead'), needs_upgrade: true },
    { name: 'replays', create: replays },
    { name: 'discards', create: discards },
    { name: 'limits', create: limits },
    { name: 'priorities', create: priorities },
    { name: 'sagas', create: sagas, needs_upgrade: true },
    { name: 'aborts', create: aborts },
    { name: 'bulk', create: bulk },
    { name: 'sqs', create: sqs },
    ...(HAS_PYTHON ? [{ name: 'python_sends', create: pythonSends }] : []),
    ...(POSTGRES === undefined ? [] : [{ name: 'payments', create: payments }]),
    { name: 'backups', create: backups },
    { name: 'moves', create: moves },
  ];
}
