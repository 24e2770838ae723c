// Bodies built from encoded items must match the output of the general protobuf encoder.
import test from 'ava';
import { decode, encode } from '../../src/ts/protocol/messages.js';
import { addBody, addManyBody, bytesOf, delayedAddBody } from '../../src/ts/store_client/add_body.js';
import { like } from '../support/like.js';

const SERVER = { ip: '127.0.0.1', port: 5100, paxos_port: 5200 };
const route = (queue_id: number) => ({ topic_id: 1000, store_id: 2, queue_id });
/** These sizes need length prefixes of one to three bytes. */
const ITEMS = [1, 100, 200, 20_000].map((length) => encode('QItem', { buffer: Buffer.alloc(length, 'x'), pub_id: 7 }));
// `settled_below` is a producer's promise never to resend a lower sequence number to the queue.
const SEQUENCING = { producer_id: 5n, settled_below: 3, sequences: [3, 4, 5, 0] };

test('an Add contains its route, its unchanged items and the master address', (t) => {
  const request = decode('AddRequest', bytesOf(addBody(route(3), ITEMS, SERVER, SEQUENCING)));
  like(t, request, { ...route(3), master_addr: SERVER, producer_id: 5n });
  t.deepEqual(
    request.items.map((item) => Buffer.from(encode('QItem', item))),
    ITEMS.map((item) => Buffer.from(encode('QItem', decode('QItem', item)))),
  );
});

test('an item without a sequence number forms its own run', (t) => {
  const sequences = [0, 1, 2, 0, 0, 7];
  const items = sequences.map(() => encode('QItem', {}));
  const body = bytesOf(addBody(route(3), items, SERVER, { ...SEQUENCING, sequences }));
  const runs = decode('AddRequest', body).sequence_runs.map(({ first, items: length }) => [Number(first), length]);
  t.deepEqual(runs, [
    [0, 1],
    [1, 2],
    [0, 1],
    [0, 1],
    [7, 1],
  ]);
});

test('an AddMany body matches the encoded list of its Adds', (t) => {
  const adds = [
    addBody(route(1), ITEMS, SERVER),
    addBody(route(2), [], SERVER),
    delayedAddBody(route(3), [{ bytes: Buffer.from('later'), due: { after_ms: 5 } }], SERVER, null),
  ];
  const together = bytesOf(addManyBody(adds));
  t.deepEqual(Buffer.from(together), Buffer.from(encode('AddManyRequest', { adds: adds.map((add) => bytesOf(add)) })));
});
