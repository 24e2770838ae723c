/** Tests the deduplication state from feature level 3, at which each queue has a quota of the limits. */
import test from 'ava';
import { encode } from '../../../src/ts/protocol/messages.js';
import { encodeAdd } from '../../../src/ts/store/host/state/command.js';
import type { AddResult } from '../../../src/ts/store/numbered/add/apply_add.js';
import { GroupSequences, SEQUENCE_LIMITS } from '../../../src/ts/store/shared/producer_sequences.js';
import { queueItem } from '../../support/items.js';
import { like } from '../../support/like.js';
import { Random } from '../../support/random.js';
import { startVirtual } from '../../support/virtual_store.js';

const { producers_max, open_total_max, open_max, idle_ms_max } = SEQUENCE_LIMITS;
const idOf = (producer: number) => producer.toString(16).padStart(16, '0');
let last_cursor = 0;

/** Returns whether the items were new. The cursors leave gaps, so that each call adds a run. */
function take(state: GroupSequences, queue: number, producer: number, first = 1, at_ms = 1_000) {
  const sequences = { producer: idOf(producer), settled_below: 0, runs: [{ first, items: 1 }] };
  last_cursor += 2;
  return state.take(queue, sequences, at_ms, () => last_cursor, queue)[0]?.is_new;
}

function isForgotten(state: GroupSequences, queue: number, producer: number, first: number, began_ms?: number) {
  return state.isForgotten(queue, { producer: idOf(producer), runs: [{ first, items: 1 }] }, queue, began_ms);
}

test('a queue with too many producers evicts its own, and their repetitions are reported', (t) => {
  const written = new GroupSequences();
  take(written, 1, 1);
  for (let producer = 1; producer <= producers_max; producer += 1) take(written, 2, producer, 1, 2_000);
  const state = GroupSequences.decode(written.encode());
  t.is(state.producers, producers_max);
  t.false(take(state, 1, 1), 'the other queue still recognises its duplicate');
  t.false(isForgotten(state, 1, 2, 1, 500), 'and accepts a repetition whose first attempt never arrived');
  t.true(isForgotten(state, 2, 1, 1, 1_500));
  t.false(isForgotten(state, 2, 1, 2), 'a first attempt is new');
  take(state, 2, 1, 2, 3_000);
  t.true(isForgotten(state, 2, 1, 1, 1_500), 'a newer send does not hide the eviction');
  t.false(isForgotten(state, 2, 1, 3, 2_500), 'a send that began after the eviction is known to be new');
});

test('a queue with too many open numbers loses its own, and keeps their upper bound', (t) => {
  const state = new GroupSequences();
  take(state, 1, 1);
  for (let run = 0; run < open_total_max; run += 1)
    take(state, 2, 1 + Math.floor(run / open_max), 1 + (run % open_max));
  t.true(state.open <= open_total_max);
  t.false(take(state, 1, 1));
  t.true(isForgotten(state, 2, 1, open_max));
  t.false(isForgotten(state, 2, 1, open_max + 1));
  t.false(isForgotten(state, 2, 2, 1));
});

test('an idle producer is evicted only to make room, and then first', (t) => {
  const state = new GroupSequences({ ...SEQUENCE_LIMITS, producers_max: 3 });
  take(state, 1, 1);
  for (const producer of [1, 2]) take(state, 2, producer, 1, 2 * idle_ms_max);
  t.not(state.lookup(1, idOf(1))(1), undefined);
  take(state, 2, 3, 1, 2 * idle_ms_max);
  t.false(take(state, 2, 1, 1, 2 * idle_ms_max));
  t.true(isForgotten(state, 1, 1, 1, 900));
});

test('a replica that restores snapshots has the same state as one that does not', (t) => {
  const random = new Random(7);
  const [live, restarted] = [{ state: new GroupSequences() }, { state: new GroupSequences() }];
  for (let step = 0; step < 2_000; step += 1) {
    const [queue, first] = [random.integer(1, 3), random.integer(1, 30)];
    const settled_below = random.chance(0.02) ? first : 0;
    const sequences = { producer: idOf(random.integer(1, 20)), settled_below, runs: [{ first, items: 2 }] };
    // The first half runs below level 3. Cursors that follow the numbers let runs join in any order.
    const owner = step < 1_000 ? undefined : queue + 10;
    for (const { state } of [live, restarted]) state.take(queue, sequences, step + 1, (at) => first + at, owner);
    if (step % 50 === 0) restarted.state = GroupSequences.decode(restarted.state.encode());
  }
  t.deepEqual(restarted.state.encode(), live.state.encode());
});

test(`a retry after an outage of ${idle_ms_max} ms is recognised`, async (t) => {
  const { client, clock, store, run } = startVirtual(t);
  const send = (queue: string, id: bigint) =>
    run(client.send(queue, [{ body: Buffer.from('pay') }], { producer: { id, first_sequence: 1, settled_below: 0 } }));
  const add = async (queue_id: number, at_ms: number) => {
    const body = encode('AddRequest', {
      queue_id,
      items: [queueItem('pay')],
      producer_id: 1n,
      sequence_runs: [{ first: 1n, items: 1 }],
    });
    return (await run(store.log.propose(0, encodeAdd(at_ms, body, true)))).result as AddResult;
  };
  for (const name of ['payments', 'bulk']) await run(client.catalog.createQueue(name));
  await send('payments', 1n);
  await add(1, 1_000);
  await clock.advance(idle_ms_max + 1_000);
  await send('bulk', 2n);
  await add(2, 2 * idle_ms_max);
  store.checkpoint();
  store.restart();
  like(t, await send('payments', 1n), [{ duplicate: true }]);
  like(t, await add(1, 2 * idle_ms_max), { items: 0 });
});
