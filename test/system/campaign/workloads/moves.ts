/** Moves the queues of the other workloads between the stores. */
import assert from 'node:assert/strict';
import type { MovesJson } from '../../../../src/ts/gateway/api/queues/move_routes.js';
import { type Context, eventually, request, tolerate, type Workload } from '../workload.js';

/** Every move ends, and unless it was cancelled, its partition is then in the target. */
export async function moves(context: Context): Promise<Workload> {
  const { clients, random } = context;
  const placementOf = async (name: string): Promise<number[]> =>
    (await request<{ placement: number[] }>(context, 'GET', `queues/${name}`)).placement;

  async function move(name: string): Promise<void> {
    const before = await placementOf(name);
    const spreads = before.length > 1 && new Set(before).size === 1;
    const body = { stores: spreads ? [1, 2] : [before[0] === 1 ? 2 : 1] };
    const started = await request<MovesJson>(context, 'POST', `queues/${name}/move`, body).catch(tolerate('no_room'));
    // A store with full disks takes no partitions.
    if (started === undefined) return;
    const cancelled = random.chance(0.2) ? started.moves[0] : undefined;
    if (cancelled !== undefined) {
      // The move may have ended or switched by now.
      await request(context, 'DELETE', `cluster/moves/${cancelled.id}`).catch(
        tolerate('move_not_found', 'queue_in_use'),
      );
    }
    await eventually(`the moves of ${name} have ended`, async () => {
      const running = await request<MovesJson>(context, 'GET', 'cluster/moves');
      return running.moves.every(({ queue }) => queue !== name);
    });
    const after = await placementOf(name);
    const astray = started.moves.filter((each) => each !== cancelled && after[each.partition] !== each.to);
    assert.deepEqual(astray, []);
  }

  return {
    rest_ms: 2_000,
    async cycle() {
      // Each probe stays in its store.
      const queues = await random.pick(clients).listQueues();
      const names = queues.map(({ name }) => name).filter((name) => !name.startsWith('probe-'));
      await Promise.all([...new Set([random.pick(names), random.pick(names)])].map(move));
    },
  };
}
