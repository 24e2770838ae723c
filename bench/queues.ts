/**
 * `npm run bench -- queues`: the throughput, CPU time and memory of named queues. docs/internals/benchmarks.md
 * describes the method of each part.
 */
import { measureParts, runSubject } from './common/report.js';
import { measureIdle } from './queues/idle.js';
import { measureBlocked, measureDue, measureTenants } from './queues/isolation.js';
import { measureDead, measureDelayed, measureLeases } from './queues/memory.js';
import { measureSchedules } from './queues/schedules.js';
import { measureBacklog, measureCycle } from './queues/throughput.js';

const PARTS = {
  cycle: measureCycle,
  blocked: measureBlocked,
  tenants: measureTenants,
  due: measureDue,
  backlog: measureBacklog,
  idle: measureIdle,
  leases: measureLeases,
  delayed: measureDelayed,
  dead: measureDead,
  schedules: measureSchedules,
};

await runSubject(
  {
    subject: 'queues',
    about:
      'Measures named queues. The parts leases, delayed and dead use a store with one replica, and the others use ' +
      'three.\nThose three and idle use --groups and --seconds, and blocked and schedules use --seconds. ' +
      'The comparisons and cycle use --rounds and --profile.',
    options: {
      engine: 'native',
      only: Object.keys(PARTS).join(','),
      scale: '1',
      batch: '100',
      rounds: '10',
      groups: '100',
      seconds: '30',
      profile: '',
    },
    parts: Object.keys(PARTS),
  },
  (options) => measureParts(options, PARTS),
);
