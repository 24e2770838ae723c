/**
 * `npm run bench -- queues`: the throughput, CPU time and memory of named queues. docs/internals/benchmarks.md
 * describes the method of each part.
 */
import { runSubject } from './common/report.js';
import type { Row } from './common/row.js';
import { measureIdle } from './queues/idle.js';
import { measureDead, measureDelayed, measureLeases } from './queues/memory.js';
import { measureBacklog, measureBlocked, measureCycle } from './queues/throughput.js';

const PARTS = {
  cycle: measureCycle,
  blocked: measureBlocked,
  backlog: measureBacklog,
  idle: measureIdle,
  leases: measureLeases,
  delayed: measureDelayed,
  dead: measureDead,
};

await runSubject(
  {
    subject: 'queues',
    about:
      'Measures named queues. The parts leases, delayed and dead use a store with one replica, and the others use ' +
      'three.\nOnly idle and those three parts use --groups and --seconds. Only the others use --rounds and --profile.',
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
  async (options) => {
    const rows: Row[] = [];
    for (const engine of options.engines) {
      for (const [part, measure] of Object.entries(PARTS)) {
        if (options.runs(part)) rows.push(...(await measure(options, engine)));
      }
    }
    return rows;
  },
);
