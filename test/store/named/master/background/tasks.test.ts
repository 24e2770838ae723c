/** What all kinds of background work do after a failure and after a stop. */
import test, { type ExecutionContext } from 'ava';
import { QueueError } from '../../../../../src/ts/protocol/queues/errors.js';
import { MovedError, placementAt } from '../../../../../src/ts/protocol/queues/placement.js';
import { RetCode } from '../../../../../src/ts/protocol/ret_code.js';
import { refusal } from '../../../../../src/ts/replica/leadership/mastership.js';
import { SuspendedError } from '../../../../../src/ts/store/cluster/moves/state/placements.js';
import { RefusalError } from '../../../../../src/ts/store/host/context.js';
import { BackgroundTasks, RETRY_PAUSE_MS } from '../../../../../src/ts/store/host/upkeep/background.js';
import { startVirtual } from '../../../../support/virtual_store.js';
import { warningsOf } from './fixture.js';

const OUTAGE = new QueueError('unavailable', 'the store is down');

function startTasks(t: ExecutionContext) {
  const { clock, store } = startVirtual(t);
  const tasks = new BackgroundTasks(store.queues.context, 'cannot work');
  /** Starts a task that fails, and returns whether it has begun. */
  const fail = (error: Error) => {
    let has_begun = false;
    tasks.start('key', async () => {
      has_begun = true;
      throw error;
    });
    return has_begun;
  };
  return { clock, store, fail };
}

test('a task that has failed can start again only after a pause', async (t) => {
  const { clock, fail } = startTasks(t);
  fail(OUTAGE);
  await clock.advance(RETRY_PAUSE_MS - 1);
  t.false(fail(OUTAGE));
  await clock.advance(1);
  t.true(fail(OUTAGE));
});

test('a stopped store starts no task', (t) => {
  const { store, fail } = startTasks(t);
  store.queues.stop();
  t.false(fail(OUTAGE));
});

test('a task that fails while its store stops is not logged', async (t) => {
  const { clock, store, fail } = startTasks(t);
  fail(OUTAGE);
  store.queues.stop();
  await clock.advance(1);
  t.deepEqual(warningsOf(store), []);
});

const FAILURES: Record<string, [error: Error, warnings: number]> = {
  'an outage': [OUTAGE, 1],
  'an overloaded log': [new RefusalError(refusal(RetCode.PROPOSE_FAST_REJECT)), 1],
  'a change of the master': [new RefusalError(refusal(RetCode.NOT_MASTER)), 0],
  'a frozen partition': [new SuspendedError('the partition is moving'), 0],
  'a partition that has moved': [new MovedError(placementAt({ store_id: 2, queue_id: 1 }, 0, 1)), 0],
  'a deleted queue': [new QueueError('queue_not_found', 'the queue has been deleted'), 0],
};

for (const [cause, [error, warnings]] of Object.entries(FAILURES)) {
  test(`a task that fails because of ${cause} logs ${warnings === 0 ? 'no' : 'a'} warning`, async (t) => {
    const { clock, store, fail } = startTasks(t);
    fail(error);
    await clock.advance(1);
    t.is(warningsOf(store).length, warnings);
  });
}
