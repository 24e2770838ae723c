/** The operations that change the catalog, or the places of partitions. */
import { sleep } from '../../../../../src/ts/common/time/environment.js';
import { hasReason } from '../../../../../src/ts/protocol/queues/errors.js';
import { schedulesOf } from '../../../../../src/ts/store/features/schedules/state/state.js';
import type { CallOptions } from '../../../../../src/ts/store_client/queues/connection/connection.js';
import { definitionOf } from '../../schedules/fixture.js';
import { HOUR_MS, isTarget, readyIn, type Scene } from '../scene.js';
import type { Operation } from '../trial.js';

const ROOM_RETRY_MS = 500;

const catalogOf = ({ cluster }: Scene) => cluster.store(1).machine.features(0).catalog;
const storesOf = (scene: Scene, queue: string): string =>
  String(
    catalogOf(scene)
      .get(queue)
      ?.partitions.map(({ store_id }) => store_id),
  );

/** Starts to move "jobs" to store 1. A disturbance may be making the same move, or filling the disk for a while. */
async function startMove(scene: Scene, options?: CallOptions): Promise<void> {
  try {
    await scene.client.moves.start({ queue: 'jobs', stores: [1] }, options);
  } catch (error) {
    if (hasReason(error, 'queue_in_use')) return;
    if (!hasReason(error, 'no_room') || scene.is_over) throw error;
    await sleep(scene.clock, ROOM_RETRY_MS);
    await startMove(scene, options);
  }
}

export const CATALOG_OPERATIONS = {
  'the creation of a queue': (scene) => {
    const messages = scene.messages('first', [1, 1]);
    return {
      async run(options) {
        const { created } = await scene.client.catalog.createQueue('mail', { partitions: 5 }, options);
        if (!created) throw new Error('the answer says that the queue has existed');
        await scene.send('mail', messages);
      },
      adds: readyIn('mail', ['default'], messages),
    };
  },
  'the deletion of a queue': ({ client }) => ({
    run: (options) => client.catalog.deleteQueue('jobs', options),
    changes: () => [],
  }),
  'the creation of a group': ({ client }) => ({
    run: (options) => client.catalog.putGroup('jobs', 'late', {}, options),
    changes: (entry) => (entry.group === 'audit' ? [entry, { ...entry, group: 'late' }] : undefined),
    is_background: true,
  }),
  'the deletion of a group': ({ client }) => ({
    run: (options) => client.catalog.deleteGroup('jobs', 'default', options),
    changes: (entry) => (isTarget(entry) ? [] : undefined),
  }),
  'a move': (scene) => ({
    run: (options) => startMove(scene, options),
    problems: () => [storesOf(scene, 'jobs') !== '1,1' && `the queue is in the stores ${storesOf(scene, 'jobs')}`],
    is_background: true,
  }),
  'a cancelled move': (scene) => ({
    async run() {
      await scene.insist((options) => startMove(scene, options));
      await sleep(scene.clock, 40);
      await scene.insist((options) => scene.client.moves.cancelMany('all', false, options));
    },
    is_background: true,
  }),
  'the restore of a store': (scene) => {
    const restore = scene.cluster.store(2).backUp();
    return {
      run: async () => restore(),
      changes: (entry) => (entry.state === 'in_flight' ? { ...entry, state: 'ready' } : undefined),
      is_background: true,
      waits_ms: 1_000,
    };
  },
  'the restore of a catalog that lacks a queue and a move': async (scene) => {
    const { client, cluster } = scene;
    await client.catalog.createQueue('moved', { stores: [2] });
    const restore = cluster.store(1).backUp();
    await client.catalog.createQueue('later', { partitions: 2, stores: [2, 3] });
    for (const queue of ['later', 'moved']) await scene.send(queue, scene.messages('kept', [1, 1]));
    await client.moves.start({ queue: 'moved', stores: [3] });
    await scene.until(() => catalogOf(scene).moves.by_id.size === 0);
    return { run: async () => restore(), is_background: true, waits_ms: 1_000, warnings: /catalog lacked/ };
  },
  'a reset of the time': async (scene) => {
    const { client, clock, cluster } = scene;
    const ahead_ms = HOUR_MS / 2;
    clock.wall_offset_ms += ahead_ms;
    await scene.send('jobs', scene.messages('future', [3, 1]));
    for (const name of 'abcde')
      await client.schedules.put('jobs', name, definitionOf(name, { every_ms: ahead_ms / 2 }));
    clock.wall_offset_ms -= ahead_ms;
    const partitions = () => cluster.stores.flatMap(({ state }) => [...state.values()]);
    return {
      run: (options) => client.admin.resetTime(options),
      problems: () => [
        ...cluster.stores.map(
          ({ state, store_id }) => state.wall_ms > clock.wall_ms() + 1_000 && `store ${store_id} is ahead`,
        ),
        ...partitions()
          .flatMap((each) => [...(schedulesOf(each)?.after('') ?? [])])
          .map(({ name, next_ms }) => next_ms > clock.wall_ms() + ahead_ms / 2 && `schedule ${name} is ahead`),
      ],
      waits_ms: 1_000,
      warnings: /set the time back/,
    };
  },
} satisfies Record<string, Operation>;
