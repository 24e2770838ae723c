/**
 * `npm run bench -- recovery`: catch-up, restart and failover times. In part `absence`, a replica misses items, catches
 * up, and is then killed and restarted. In part `failover`, the leader is repeatedly killed or stopped gracefully.
 * In part `backlog`, a single node is killed and restarted with a small and a large backlog in a named queue.
 */
import type { Options } from './common/options.js';
import { runSubject } from './common/report.js';
import type { Row } from './common/row.js';
import { measureAbsence } from './recovery/absence.js';
import { measureBacklog } from './recovery/backlog.js';
import { measureFailover } from './recovery/failover.js';

await runSubject(
  {
    subject: 'recovery',
    about: 'Restarts stores with a large log, lets them catch up, and kills the leading one under load.',
    options: {
      engine: 'native',
      items: '1000000',
      size: '100',
      batch: '100',
      queues: '10',
      groups: '1',
      rate: '500',
      kills: '20',
      concurrency: '10',
      backlog: '2000000',
      turns: '',
      only: 'absence,failover,backlog',
    },
    parts: ['absence', 'failover', 'backlog'],
  },
  measure,
);

async function measure(options: Options): Promise<Row[]> {
  const rows: Row[] = [];
  for (const engine of options.engines) {
    if (options.runs('absence')) rows.push(...(await measureAbsence(options, engine)));
    if (options.runs('failover')) rows.push(...(await measureFailover(options, engine)));
  }
  if (options.runs('backlog')) rows.push(...(await measureBacklog(options)));
  return rows;
}
