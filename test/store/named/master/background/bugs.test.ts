/** Background work repeats what fails for an operational reason, but a bug must stop the store. */
import test from 'ava';
import { message, receiptsOf } from '../../fixture.js';
import { definitionOf } from '../../schedules/fixture.js';
import { startMaster } from '../fixture.js';

type Master = Awaited<ReturnType<typeof startMaster>>;

/** Each prepares some work, which later proposes a command with this operation. */
const WORK: [name: string, operation: string, prepare: (master: Master) => Promise<unknown>][] = [
  ['a tick', 'tick', ({ send }) => send(message('a', { delay_ms: 2_000 }))],
  [
    'the run of a schedule',
    'send',
    ({ call }) => call('PutSchedule', { name: 'tick', definition: definitionOf('tick') }),
  ],
  [
    'the move of a dead letter',
    'dead_letters',
    async ({ client, run, send, receive }) => {
      await send('a');
      await run(client.leases.nack('jobs', receiptsOf(await receive()), { dead: true }));
    },
  ],
];

for (const [name, failing, prepare] of WORK) {
  test(`a bug in ${name} stops the store`, async (t) => {
    const master = await startMaster(t, { dead_letter_queue: 'failed' });
    const { cluster, clock, store } = master;
    const bug = new TypeError('a bug');
    await prepare(master);
    store.log.intercept = (operation) => operation === failing && Promise.reject(bug);
    await clock.until('the store has stopped', () => cluster.fatal.length > 0);
    t.is(cluster.fatal.splice(0)[0], bug);
  });
}

test('a bug in the installation of a change is not reported as an outage', async (t) => {
  const { store, callCatalog } = await startMaster(t);
  const bug = new TypeError('a bug');
  store.queues.connection.callPartition = () => Promise.reject(bug);
  await t.throwsAsync(callCatalog('CreateQueue', { name: 'other' }), { is: bug });
});

test('a bug in a read of the log is not reported as an outage', async (t) => {
  const { store, send, call } = await startMaster(t);
  const bug = new TypeError('a bug');
  await send('a');
  Object.assign(store.log, { slow_reads: true, value: () => Promise.reject(bug) });
  await t.throwsAsync(call('ListMessages', { state: 'ready', limit: 1 }), { is: bug });
});

test('a bug in the check of a run is not reported as a full queue', async (t) => {
  const { store, call } = await startMaster(t);
  const bug = new TypeError('a bug');
  store.queues.context.memory.checkRoom = () => {
    throw bug;
  };
  await t.throwsAsync(call('CheckRun', { name: 'tick', message: message('a') }), { is: bug });
});
