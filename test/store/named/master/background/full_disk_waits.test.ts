/** A caller waits for the result of a delayed message, while a full disk makes the store drop its history. */
import test, { type ExecutionContext } from 'ava';
import { ResultNote } from '../../../../../src/ts/protocol/queues/methods.js';
import { like } from '../../../../support/like.js';
import { MIB, startVirtual } from '../../../../support/virtual_store.js';
import { message, receiptsOf, receiveAll, sendAll } from '../../fixture.js';

/** Covers several sweeps, each of which drops all history while a disk is full. */
const SWEEPS_MS = 6_000;
const ACKNOWLEDGED_ONCE = { sent: 1, groups: [{ acknowledged: 1, ready: 0, in_flight: 0, delayed: 0 }] };

async function sendDelayed(t: ExecutionContext, full: 'master' | 'follower') {
  const { cluster, clock, store, client, run } = startVirtual(t);
  cluster.history_bytes_max = MIB;
  await run(client.catalog.createQueue('jobs'));
  const [id = ''] = await run(sendAll(client, 'jobs', message('job', { delay_ms: 3_000 })));
  const wait = () => client.status.awaitOutcome('jobs', id, { group: 'default', wait_ms: 60_000 });
  const setFull = (is_full: boolean): void => {
    if (full === 'follower') store.has_full_follower = is_full;
    else store.reserve_bytes = is_full ? MIB : null;
  };
  const acknowledge = async (): Promise<void> => {
    const receipts = receiptsOf(await run(receiveAll(client, 'jobs', 1)));
    await run(client.leases.ack('jobs', receipts, { results: [Buffer.from('paid')] }));
  };
  return { clock, store, run, wait, setFull, acknowledge, counts: () => run(client.admin.stats('jobs')) };
}

for (const full of ['master', 'follower'] as const) {
  test(`a delayed message outlasts the full disk of a ${full} and a new master, and its caller gets the result`, async (t) => {
    const { clock, store, run, wait, setFull, acknowledge } = await sendDelayed(t, full);
    const waiting = wait();
    setFull(true);
    await clock.advance(SWEEPS_MS);
    store.checkpoint();
    store.restart();
    await clock.advance(SWEEPS_MS);
    setFull(false);
    await acknowledge();
    t.is(Buffer.from((await run(waiting)).groups[0]?.details?.result ?? []).toString(), 'paid');
  });

  test(`a waiting caller learns of an ack while the disk of a ${full} is full`, async (t) => {
    const { run, wait, setFull, acknowledge } = await sendDelayed(t, full);
    const waiting = wait();
    setFull(true);
    await acknowledge();
    const result_note = full === 'master' ? ResultNote.NO_SPACE : ResultNote.STORED;
    like(t, (await run(waiting)).groups, [{ details: { outcome: 'acknowledged', result_note } }]);
  });

  test(`a caller that misses an ack at a new master finds no message after the full disk of a ${full}`, async (t) => {
    const { clock, store, run, wait, setFull, acknowledge, counts } = await sendDelayed(t, full);
    setFull(true);
    store.restart();
    await acknowledge();
    await clock.advance(SWEEPS_MS);
    setFull(false);
    await t.throwsAsync(run(wait()), { message: /no longer has it/ });
    like(t, await counts(), ACKNOWLEDGED_ONCE);
  });

  test(`a caller whose reply was lost finds no message after the full disk of a ${full}`, async (t) => {
    const { clock, run, wait, setFull, acknowledge, counts } = await sendDelayed(t, full);
    const lost = wait();
    await acknowledge();
    await run(lost);
    setFull(true);
    await clock.advance(SWEEPS_MS);
    await t.throwsAsync(run(wait()), { message: /no longer has it/ });
    like(t, await counts(), ACKNOWLEDGED_ONCE);
  });
}
