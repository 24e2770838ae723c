/** Sends the requests of a move by hand, from store 2 to store 3. The catalog does not know that move. */
import type { ExecutionContext } from 'ava';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import { decode, type Move, type MoveCommand } from '../../../../../src/ts/protocol/messages.js';
import type { MoveStep } from '../../../../../src/ts/store/cluster/moves/state/apply.js';
import { MASTER_LIMITS, type MasterLimits } from '../../../../../src/ts/store/host/limits.js';
import { NamedQueues } from '../../../../../src/ts/store/host/named_queues.js';
import { MIB } from '../../../../support/virtual_store.js';
import { startMoves } from '../../moves/fixture.js';
import { callService } from '../fixture.js';

export const EPOCH = 50;

/** `limits` are those of the source. */
export async function startCopying(t: ExecutionContext, limits: Partial<MasterLimits> = {}) {
  const world = await startMoves(t);
  const { cluster, source, run, requests } = world;
  cluster.createQueues = (_store, options) => new NamedQueues({ ...options, limits: { ...MASTER_LIMITS, ...limits } });
  source.restart();
  const queue = await run(world.client.catalog.getQueue('jobs'));
  const from = source.queues.connection.targetOf({ queue, index: 0, group_id: 1 });
  const to = { ...from, store_id: 3, queue_id: from.queue_id + 1 };
  const route = { from_store: 2, from_number: from.queue_id, to_store: 3, to_number: to.queue_id };
  const { queue_uid } = queue;
  const record = complete('Move', { id: EPOCH, epoch: EPOCH, queue: 'jobs', queue_uid, bytes_per_s: MIB, ...route });
  const beginCopy = (may_freeze = true, fields: Partial<Move> = {}) =>
    callService(source, 'CopyPartition', from, { move: { ...record, ...fields }, may_freeze });
  const commands = (step?: string): MoveCommand[] =>
    requests
      .flatMap(([, , method, body]) => (method === 'MoveStep' && decode('MoveStepRequest', body).command) || [])
      .filter((command) => command.step === (step ?? command.step));
  return {
    ...world,
    queue,
    from,
    to,
    record,
    beginCopy,
    /** Lets the source copy for one turn, and resolves to the status of the target. */
    copy: (...request: Parameters<typeof beginCopy>) => run(beginCopy(...request)),
    /** The commands that the target has been sent, or those of one step. */
    commands,
    applyInSource: (step: MoveStep) => run(source.queues.context.apply(from, 'move', { epoch: EPOCH, ...step })),
    /** Holds back each reply to a step until `meanwhile` has finished. */
    after(step: string, meanwhile: () => unknown): void {
      const { call } = cluster.rpc;
      cluster.rpc.call = async (...request) => {
        const reply = await call(...request);
        if (request[2] === 'MoveStep' && decode('MoveStepRequest', request[3]).command?.step === step)
          await meanwhile();
        return reply;
      };
    },
  };
}
