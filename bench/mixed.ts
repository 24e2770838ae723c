/**
 * `npm run bench -- mixed`: enqueue-to-handler throughput with one Paxos group and with several. Three replicas run as
 * processes; producer and consumer run a closed loop in this process.
 */
import { measureClosedLoop } from './common/calls.js';
import type { Engine, Options } from './common/options.js';
import { progress } from './common/output.js';
import { PIPELINE_SPEC, Pipeline } from './common/pipeline.js';
import { withProfiledCluster } from './common/profile.js';
import { runSubject } from './common/report.js';
import type { Row } from './common/row.js';
import { watchedStores } from './common/servers.js';

await runSubject(
  {
    subject: 'mixed',
    about: 'Enqueues and consumes at once, with all queues in one Paxos group and with several groups.',
    options: {
      engine: 'both',
      size: '100',
      window: '1000',
      seconds: '8',
      'warm-up': '10',
      batch: '1',
      queues: '30',
      groups: '30',
      turns: '',
      profile: '',
    },
  },
  measure,
);

async function measure(options: Options): Promise<Row[]> {
  const rows: Row[] = [];
  for (const engine of options.engines) {
    for (const payload_bytes of options.numbers('size')) {
      for (const callers of options.numbers('window')) {
        const one = await measureCase(options, { engine, payload_bytes, callers, groups: 1 });
        const several = await measureCase(options, {
          engine,
          payload_bytes,
          callers,
          groups: options.number('groups'),
        });
        // The throughput with several Paxos groups, as a share of the throughput with one.
        const of_one_group = (several.items_per_s ?? 0) / (one.items_per_s ?? 0);
        rows.push(one, { ...several, details: { of_one_group } });
      }
    }
  }
  return rows;
}

interface Load {
  readonly engine: Engine;
  readonly payload_bytes: number;
  readonly callers: number;
  readonly groups: number;
}

async function measureCase(options: Options, { engine, payload_bytes, callers, groups }: Load): Promise<Row> {
  const name = groups === 1 ? '1 group' : `${groups} groups`;
  progress(`mixed: ${engine}, ${payload_bytes} B, ${name}`);
  const [items, queues] = [options.number('batch'), options.number('queues')];
  const shape = { ...PIPELINE_SPEC, engine, queues, groups, watched: options.flag('turns') };
  const metrics = await withProfiledCluster(options.flag('profile'), shape, async (cluster, count) => {
    const pipeline = await Pipeline.open(cluster, payload_bytes);
    const onAcknowledged = (): void => {
      count.items += items;
    };
    try {
      const call = (): Promise<boolean> => pipeline.passBatch(items, onAcknowledged);
      const calls = { callers, items, payload_bytes, servers: watchedStores(cluster), call };
      await measureClosedLoop({ ...calls, seconds: options.number('warm-up') });
      return await measureClosedLoop({ ...calls, seconds: options.number('seconds') });
    } finally {
      await pipeline.close();
    }
  });
  return { subject: 'mixed', engine, case: name, payload_bytes, concurrency: callers, ...metrics };
}
