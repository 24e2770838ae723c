/** Records that a gateway relays to the master of another node, in virtual time. */
import test from 'ava';
import { PhxError } from '../../../../src/ts/errors.js';
import { encode } from '../../../../src/ts/protocol/messages.js';
import { CheckedRecord } from '../../../../src/ts/protocol/queues/checked_record.js';
import { like } from '../../../support/like.js';
import { startVirtual } from '../../../support/virtual_store.js';

const MANY_HEADERS = Array.from({ length: 2_600 }, (_, at) => ({ name: `${at}` }));

for (const [shape, fields] of [
  ['a plain record', { key: 'k', tenant: 't', priority: 7 }],
  ['a record with options of its send', { delay_ms: 0, retry: { max_attempts: 2 } }],
  ['a batch with many headers', { headers: MANY_HEADERS }],
] as const) {
  test(`${shape} is stored once and intact, although the master's first reply is lost`, async (t) => {
    const { cluster, client, run } = startVirtual(t);
    const { queue } = await run(client.catalog.createQueue('q'));
    const { call } = cluster.rpc;
    let sends = 0;
    cluster.rpc.call = async (...request) => {
      const reply = await call(...request);
      if (request[2] === 'Send' && ++sends === 1) throw new PhxError('RPC_TIMEOUT', 'the reply is lost');
      return reply;
    };
    const bodies = [...'abcd'].map((letter) => Buffer.alloc(40_000, letter));
    const records = bodies.map((body) => new CheckedRecord(Buffer.from(encode('QueueMessage', { body, ...fields }))));
    const producer = { id: 1n, first_sequence: 1, settled_below: 0 };
    const outcomes = await run(client.sendChecked(queue, records, { producer }));
    like(t, outcomes, [{ stored: { ids: [1, 2, 3, 4], duplicates: [true, true, true, true] } }]);
    const received = await run(client.receive('q', { max: 10, per_key: 10 }));
    const contentOf = ({ body, key, tenant, priority, headers }: (typeof received)[number] | CheckedRecord) =>
      JSON.stringify([Buffer.from(body).toString(), key, tenant, priority, headers.map(({ name }) => name)]);
    t.deepEqual(received.map(contentOf), records.map(contentOf));
  });
}
