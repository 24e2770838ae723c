/** Combines the two cuts of one Paxos group and renews the result, without any server. */
import test from 'ava';
import { StoreRenewal } from '../../src/ts/store/host/backup/renewal.js';
import { TwoCutMachine } from '../../src/ts/store/host/backup/two_cuts.js';
import { ackWith, forwarded, waitingBodies } from '../store/named/forwarding/fixture.js';
import {
  bodies,
  COMMAND_OFFSET,
  keyed,
  LEASE_MS,
  Replica,
  refusalOf,
  TestQueue,
} from '../store/named/replicated/leases/fixture.js';
import { like } from '../support/like.js';

const GAP = 2 ** 40;

/** Takes the first cut now. The returned function takes the second one, and replaces the queue's state by a restore. */
function beginBackup(queue: TestQueue): () => void {
  const { machine, log } = queue.replica;
  const retention = Buffer.concat(machine.retention(0));
  const first_cut = log.length;
  const restored = new TwoCutMachine(1, first_cut);
  restored.restore(0, queue.snapshot(), retention);
  restored.restored(0);
  return () => {
    for (const [index, bytes] of log.slice(first_cut).entries()) {
      restored.apply(0, first_cut + 1 + index, [{ bytes, offset: COMMAND_OFFSET }]);
    }
    new StoreRenewal(1, 1, (counter) => counter + GAP).renew(restored.group(0));
    for (const each of [machine, queue.replica.twin]) {
      each?.restore(0, Buffer.concat(restored.snapshot(0)), retention);
      each?.restored(0);
    }
  };
}

test('keeps the messages that were settled, cancelled, purged or trimmed between the cuts', (t) => {
  const queue = new TestQueue({ history_ms: 0 });
  queue.send(keyed('a0'));
  queue.drain();
  const { ids } = queue.send(keyed('a1', 'a2', 'b1', 'c1'));
  const restore = beginBackup(queue);
  queue.apply('cancel', ids[3] ?? 0);
  queue.send(keyed('a3'));
  queue.ack(queue.receive());
  queue.carry();
  queue.apply('purge', {});
  queue.tick(1);
  restore();
  t.deepEqual(queue.drain(), ['a1', 'b1', 'c1', 'a2', 'a3']);
  t.deepEqual(queue.group().accountedFor(), queue.group().ledger.entered);
});

test('a message that was sent between the cuts keeps its id, although earlier commands are left out', (t) => {
  const queue = new TestQueue();
  queue.send(['dies']);
  const restore = beginBackup(queue);
  queue.nack(queue.receive(), { dead: true });
  const [id] = queue.send(['later']).ids;
  restore();
  like(t, queue.receive(), [{ body: 'dies' }, { body: 'later', id }]);
  t.true((queue.send(['new']).ids[0] ?? 0) > GAP);
});

test('stores exactly the sends that the old cluster stored, even beyond max_bytes', (t) => {
  const queue = new TestQueue({ max_bytes: 10 });
  queue.send([{ body: 'first', dedup_id: 'x' }, 'other']);
  const restore = beginBackup(queue);
  t.is(
    refusalOf(() => queue.send(['refused'])),
    'queue_full',
  );
  queue.drain();
  const { ids } = queue.send([
    { body: 'again', dedup_id: 'x' },
    { body: 'fits', dedup_id: 'y' },
  ]);
  restore();
  t.deepEqual(queue.drain(), ['first', 'other', 'fits']);
  t.deepEqual(queue.send([{ body: 'fits', dedup_id: 'y' }]), { ids: [ids[1]], duplicates: [true] });
});

test('a delayed message that became due between the cuts stays ahead of the later ones of its key', (t) => {
  const queue = new TestQueue();
  queue.send([{ body: 'a1', key: 'a', delay_ms: 10 }]);
  const restore = beginBackup(queue);
  queue.tick(20);
  queue.send(keyed('a2'));
  restore();
  t.deepEqual(queue.drain(), ['a1', 'a2']);
});

test('a redrive between the cuts leaves the dead letter', (t) => {
  const queue = new TestQueue();
  queue.send(['dead']);
  queue.nack(queue.receive(), { dead: true, reason: 'declined' });
  const restore = beginBackup(queue);
  queue.apply('dead_letters', { redrive: true, before: 1_000 });
  t.deepEqual(queue.drain(), ['dead']);
  restore();
  t.deepEqual(queue.deadLetters(), [{ body: 'dead', attempts: 1, reason: 'declined' }]);
});

test('a group that was created between the cuts exists, and a copy of a pub continues where it was', (t) => {
  const queue = new TestQueue();
  const restore = beginBackup(queue);
  queue.update({}, [{ group_id: 1 }, { group_id: 2 }]);
  queue.send([{ body: 'item', sequence: 7 }], { copied_through: 9 });
  restore();
  like(t, queue.send([{ body: 'item', sequence: 7 }], { copied_through: 9 }), { duplicates: [true] });
  like(t, queue.receive({ group_id: 2 }), [{ body: 'item', id: 7 }]);
});

test('ends all leases, voids every old receipt, and keeps attempts and counts', (t) => {
  const queue = new TestQueue();
  queue.send(keyed('a1', 'b1', 'b2', 'c1', 'd1'));
  const acknowledged = queue.receive({ max: 1 });
  queue.ack(acknowledged);
  const expired = queue.receive({ max: 1, lease_ms: 1 });
  const in_flight = queue.receive({ max: 1, request_id: 'r' });
  queue.tick(2);
  const restore = beginBackup(queue);
  const unseen = queue.receive();
  restore();
  const old = [...acknowledged, ...expired, ...in_flight, ...unseen];
  t.false(queue.ack(old).includes(true));
  like(t, queue.counts(), { ready: 4, in_flight: 0, received: 3, acknowledged: 1 });
  const again = queue.receive({ request_id: 'r' });
  t.deepEqual(
    again.map(({ body, attempt }) => `${body} ${attempt}`),
    ['b1 2', 'c1 2', 'd1 1'],
  );
  t.false(queue.ack(old).includes(true));
  t.deepEqual(queue.ack(again), [true, true, true]);
  queue.tick(LEASE_MS);
  t.deepEqual(bodies(queue.receive()), ['b2']);
  t.is(queue.counts()?.received, 7);
});

test('a dead_letter_queue accepts a restored dead letter, although a later one had reached it', (t) => {
  const queue = new TestQueue();
  const restore = beginBackup(queue);
  // The dead letter at position 5 was redriven between the cuts, so the restored source still has it.
  queue.send([{ body: 'seventh', sequence: 7 }], { source: '2/0/1' });
  restore();
  queue.send([{ body: 'fifth', sequence: 5 }], { source: '2/0/1' });
  t.deepEqual(queue.drain(), ['seventh', 'fifth']);
});

test('a partition follows the catalog of another store, which was restored earlier or not at all', (t) => {
  const queue = new TestQueue();
  const { queue: entry, queue_id } = queue.partition;
  const other_store = new Replica().machine.group(0);
  const listed = { ...entry, partitions: [{ store_id: 2, queue_id }] };
  other_store.features.catalog.apply({ based_on: 0, queue: listed, remove: false, key_change: undefined });
  const renewal = new StoreRenewal(2, 1, (counter) => counter + GAP);
  renewal.adoptCatalog(other_store);
  renewal.renew(queue.replica.machine.group(0));
  const groups = [1, 2].map((group_id) => ({ ...queue.group().entry, group_id }));
  queue.state.install(queue_id, { queue: { ...listed, version: listed.version + 1, groups }, index: 0 }, 0);
  t.deepEqual([...queue.partition.groups.keys()], [1, 2]);
});

test('a send that was forwarded between the cuts waits again, and an ack between them is undone with its sends', (t) => {
  const queue = new TestQueue();
  queue.send(['before', 'between']);
  ackWith(queue, queue.receive({ max: 1 }), [[forwarded('of before')]]);
  const restore = beginBackup(queue);
  ackWith(queue, queue.receive(), [[forwarded('of between')]]);
  t.is(queue.apply('forwarded', { target: forwarded(''), through: GAP }), 2);
  restore();
  t.deepEqual(waitingBodies(queue), ['of before']);
  const leased = queue.receive();
  t.deepEqual(bodies(leased), ['between']);
  ackWith(queue, leased, [[forwarded('of between')]]);
  t.is(queue.apply('forwarded', { target: forwarded(''), through: GAP }), 1, 'new numbers lie above all old ones');
});

test('a durable source has the number of its last restored message, and a forwarder is forgotten', (t) => {
  const queue = new TestQueue();
  const send = (sequence: number) => {
    const durable_source = { id: 'db', previous_sequence: sequence - 1, last_sequence: sequence };
    return queue.send([{ body: `row ${sequence}`, sequence }], { durable_source }).duplicates;
  };
  const forward = () => queue.send([{ body: 'forwarded', sequence: 1 }], { source: '7/0/0' }).duplicates;
  send(1);
  forward();
  const restore = beginBackup(queue);
  send(2);
  restore();
  t.is(
    refusalOf(() => send(4)),
    'source_behind',
  );
  t.deepEqual([send(2), send(3), forward()], [[true], [false], [false]]);
});
