/** The operations that store, repeat or remove many messages. */
import { sleep } from '../../../../../src/ts/common/time/environment.js';
import { schedulesOf } from '../../../../../src/ts/store/features/schedules/state/state.js';
import { message, receiptsOf } from '../../fixture.js';
import { definitionOf } from '../../schedules/fixture.js';
import type { Entry } from '../census.js';
import { isTarget, JOBS, kindOf, readyIn, type Scene } from '../scene.js';
import { GARBAGE_BYTES_MIN } from '../stepped_cluster.js';
import type { Operation } from '../trial.js';

const SCHEDULES = ['a', 'b', 'c', 'd', 'e'];
const EVERY_MS = 1_000;

const isOpen = ({ state }: Entry): boolean => state !== 'dead' && state !== 'finished';

function finish(isSelected: (entry: Entry) => boolean): (entry: Entry) => Entry | undefined {
  return (entry) => (isOpen(entry) && isSelected(entry) ? { ...entry, state: 'finished' } : undefined);
}

/** Each run of a schedule so far must have one message, or count as missed. */
function problemsOfRuns(scene: Scene, first_runs_ms: ReadonlyMap<string, number>): (string | false)[] {
  const bodies = scene.census().flatMap((entry) => (isTarget(entry) ? entry.body : []));
  const partitions = scene.cluster.stores.flatMap(({ state }) => [...state.values()]);
  return Array.from(first_runs_ms, ([name, first_ms]) => {
    const [schedule] = partitions.flatMap((each) => schedulesOf(each)?.get(name) ?? []);
    const runs = bodies.filter((body) => body.startsWith(`run ${name} `));
    const [due, missed] = [((schedule?.next_ms ?? 0) - first_ms) / EVERY_MS, schedule?.missed_runs ?? 0];
    const is_exact = new Set(runs).size === runs.length && runs.length + missed === due;
    return !is_exact && `schedule ${name} has ${missed} misses and the messages [${runs}] for ${due} runs`;
  });
}

export const MESSAGE_OPERATIONS = {
  'a purge': ({ client }) => ({
    run: (options) => client.admin.purge('jobs', 'default', options),
    changes: finish(isTarget),
    is_counted: true,
    spares_later: true,
  }),
  'a purge of a tenant': ({ client, tenants }) => ({
    run: (options) => client.admin.purgeMatching('jobs', 'default', { tenant: tenants[0] }, options),
    changes: finish((entry) => isTarget(entry) && entry.body.includes(' 0 ')),
    is_counted: true,
    spares_later: true,
  }),
  'a purge by filter': ({ client, tenants }) => ({
    run: (options) => client.admin.endMatching('jobs', { action: 'purge', tenant: tenants[0] }, options),
    changes: finish((entry) => isTarget(entry) && entry.body.includes(' 0 ')),
    is_counted: true,
    spares_later: true,
  }),
  'a replay': async (scene) => {
    const acknowledged = await scene.take('jobs', 5);
    await scene.client.leases.ack('jobs', receiptsOf(acknowledged));
    return {
      run: (options) => scene.client.admin.replay('jobs', 'default', 0, options),
      changes(entry) {
        if (!isTarget(entry) || entry.state === 'delayed') return undefined;
        // A replayed message takes the place of its dead letter.
        return [{ ...entry, state: 'ready' }];
      },
      adds: readyIn('jobs', ['default'], acknowledged),
      is_background: true,
    };
  },
  'the skipping of waits': ({ client }) => ({
    run: (options) => client.testing.skipWaits('jobs', options),
    changes: (entry) => (entry.state === 'delayed' ? { ...entry, state: 'ready' } : undefined),
    is_background: true,
  }),
  'the expiry after retention_ms': async ({ client, clock }) => {
    await sleep(clock, 200);
    const expire = finish(({ state }) => state !== 'delayed');
    return {
      run: (options) => client.catalog.updateQueue('jobs', { retention_ms: 200 }, options),
      changes: expire,
      // The new queue of the same name may have no retention.
      ignores: (entry) => kindOf(entry) === 'new',
      is_background: true,
      waits_ms: 1_000,
      warnings: /messages expired/,
    };
  },
  'the end of delays in many partitions': async (scene) => {
    const queues = ['a', 'b', 'c', 'jobs'];
    const deliver_at_ms = scene.clock.wall_ms() + 300;
    const messages = scene.messages('soon', [4, 1], { deliver_at_ms });
    for (const queue of queues) {
      if (queue !== 'jobs') await scene.client.catalog.createQueue(queue, { stores: [2] });
      await scene.send(queue, messages);
    }
    return {
      run: async () => undefined,
      changes: (entry) => (kindOf(entry) === 'soon' ? { ...entry, state: 'ready' } : undefined),
      is_background: true,
    };
  },
  'a send that needs the share of max_bytes of another partition': async (scene) => {
    await scene.client.catalog.updateQueue('jobs', { max_bytes: 10_000 });
    const messages = [0, 1].map((at) => message(`large 1 ${at}`.padEnd(2_800), { tenant: scene.tenants[1] ?? '' }));
    return {
      async run() {
        await scene.send('jobs', messages);
        // The masters keep asking each other for as long as the shares are unequal.
        await scene.insist((options) => scene.client.catalog.updateQueue('jobs', { max_bytes: 20_000 }, options));
      },
      adds: readyIn('jobs', JOBS.groups, messages),
    };
  },
  'the runs of schedules': (scene) => {
    const { client, clock, tenants } = scene;
    const first_runs_ms = new Map<string, number>();
    const keepRunning = async (name: string): Promise<void> => {
      // Some of the schedules are in the other partition than their messages.
      const fields = { missed: 'all', message: message(`run ${name}`, { tenant: tenants[0] ?? '' }) };
      const put = await scene.insist((options) =>
        client.schedules.put('jobs', name, definitionOf(name, fields), options),
      );
      const { next_ms, missed_runs, last_ms } = put.schedule;
      // A repeated request shows the schedule as it is by then.
      if (missed_runs + last_ms === 0) first_runs_ms.set(name, next_ms);
      await sleep(clock, next_ms + 100 - clock.wall_ms());
      await scene.until(() => scene.census().some(({ body }) => body.startsWith(`run ${name} `)));
      await scene.insist((options) => client.schedules.setPaused('jobs', name, true, options));
    };
    return {
      run: () => Promise.all(SCHEDULES.map(keepRunning)),
      ignores: (entry) => kindOf(entry) === 'run',
      problems: () => problemsOfRuns(scene, first_runs_ms),
      waits_ms: EVERY_MS,
    };
  },
  'the carrying forward of old records': async (scene) => {
    const { client, cluster } = scene;
    await client.catalog.createQueue('bulk', { stores: [2] });
    // The store knows the size of its log only by the second.
    await sleep(scene.clock, 1_000);
    await scene.send('bulk', [message('bulk 0 0'.padEnd(3 * GARBAGE_BYTES_MIN))]);
    await sleep(scene.clock, 1_000);
    await client.catalog.deleteQueue('bulk');
    cluster.history_bytes_max = 0;
    return { run: () => scene.until(() => cluster.store(2).log_bytes < 2 * GARBAGE_BYTES_MIN), waits_ms: 4_000 };
  },
} satisfies Record<string, Operation>;
