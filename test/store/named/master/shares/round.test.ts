/** The steps of one round of balancing, between partitions that only report and store their shares. */
import test, { type ExecutionContext } from 'ava';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import type { ShareCommand, ShareStatus } from '../../../../../src/ts/protocol/messages.js';
import { blankEntry } from '../../../../../src/ts/store/cluster/catalog/master/directory.js';
import { planShares, raiseEvenly } from '../../../../../src/ts/store/features/shares/master/plan.js';
import { balanceOnce, type WaitingSend } from '../../../../../src/ts/store/features/shares/master/round.js';
import { startVirtual } from '../../../../support/virtual_store.js';

const LIMIT = 8;

/** `changes` is what each partition reports differently after a step. */
async function balance(
  t: ExecutionContext,
  partitions: Partial<ShareStatus>[],
  { sends = [], changes = {} }: { sends?: WaitingSend[]; changes?: Partial<ShareStatus> } = {},
) {
  const { store, run } = startVirtual(t);
  const { connection } = store.queues;
  const statuses = partitions.map((status) => complete('ShareStatus', { limit: LIMIT, ...status }));
  const steps: string[] = [];
  const callPartition = async (_method: string, { index }: { index: number }, fields: { command?: ShareCommand }) => {
    const [status, { command }] = [statuses[index], fields];
    if (status === undefined || command === undefined) return status;
    steps.push(`${command.is_raise ? 'raise' : 'lower'} ${index} to ${command.share}`);
    return { ...status, share: Math.min(status.share, command.share), ...changes };
  };
  Object.assign(connection, { callPartition });
  const queue = { ...blankEntry('jobs'), partitions: statuses.map((_, queue_id) => ({ store_id: 1, queue_id })) };
  return { reports: await run(balanceOnce(connection, queue, 1, sends)), steps };
}

const ONE_BUSY = [{ share: 4, ready: LIMIT }, { share: 4 }];

test('a round takes a step in every partition, and a second one only where a share rises', async (t) => {
  t.deepEqual((await balance(t, ONE_BUSY)).steps, ['lower 0 to 8', 'lower 1 to 0', 'raise 0 to 8']);
});

test('a round takes no step if every partition has its planned share', async (t) => {
  t.deepEqual((await balance(t, [{ share: 4, used: 1 }, { share: 4 }])).steps, []);
});

test('a round lowers a share that is in use, although no other share can rise yet', async (t) => {
  const { steps } = await balance(t, [{ share: LIMIT, used: LIMIT }, { ready: LIMIT }]);
  t.deepEqual(steps, ['lower 0 to 4', 'lower 1 to 4']);
});

test('a round raises no share after the limit has changed', async (t) => {
  const { steps } = await balance(t, ONE_BUSY, { changes: { limit: LIMIT / 2 } });
  t.deepEqual(steps, ['lower 0 to 8', 'lower 1 to 0']);
});

test('a round reports nothing once the limit has been removed', async (t) => {
  t.deepEqual((await balance(t, [{ limit: 0, ready: 1 }, { limit: 0 }])).reports, []);
});

test('a send that exactly fills the limit fits, and a further one does not', async (t) => {
  const sends = [6, 1].map((bytes) => ({ index: 0, bytes, fits: false }));
  await balance(t, [{ share: 4 }, { share: 4, used: 2 }], { sends });
  t.deepEqual(
    sends.map(({ fits }) => fits),
    [true, false],
  );
});

test('sends that do not fit cause no step, even if the shares are not as planned', async (t) => {
  const sends = [{ index: 0, bytes: LIMIT + 1, fits: false }];
  t.deepEqual((await balance(t, [{ share: 6 }, { share: 2 }], { sends })).steps, []);
});

test('the shares stay equal while that satisfies every partition', (t) => {
  t.deepEqual(planShares(LIMIT, [4, 0], 0), [4, 4]);
});

test('a remainder goes to the lowest shares', (t) => {
  t.deepEqual(raiseEvenly([5, 0, 0], [9, 9, 9], 1), [5, 1, 0]);
});
