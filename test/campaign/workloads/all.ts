/** The list of workloads. */
import { POSTGRES } from '../../../harness/postgres.js';
import type { Context, Workload } from '../workload.js';
import { backups } from './backups.js';
import { dedup } from './dedup.js';
import { discards } from './discards.js';
import { limits, priorities } from './limits.js';
import { moves } from './moves.js';
import { orders } from './orders.js';
import { payments } from './outbox.js';
import { deadLetters, replays } from './redeliveries.js';
import { sqs } from './sqs.js';
import { delays, schedules } from './timers.js';
import { aborts, workflows } from './workflows.js';

/** They are set up and checked in this order. `moves` is last, because it lists the queues of the others. */
export const WORKLOADS: Readonly<Record<string, (context: Context) => Promise<Workload>>> = {
  orders,
  dedup,
  delays,
  schedules,
  dead_letters: (context) => deadLetters(context, 'failing', null),
  dead_letter_queue: (context) => deadLetters(context, 'forwarding', 'forwarded'),
  replays,
  discards,
  limits,
  priorities,
  workflows,
  aborts,
  sqs,
  ...(POSTGRES !== undefined && { payments }),
  backups,
  moves,
};
