import test from 'ava';
import { Table } from '../../src/ts/common/encoding/table_codec.js';
import { WireReader } from '../../src/ts/common/encoding/wire_reader.js';
import { encode } from '../../src/ts/protocol/messages.js';
import { mapRecords } from '../../src/ts/protocol/queues/many_headers.js';
import { WireWriter } from '../../src/ts/protocol/wire_writer.js';
import { open, range, SETTINGS } from '../sdk/client/fixture.js';
import { until } from '../support/waiting.js';
import { shareGateway } from './fixture.js';

/** Without its own store, the gateway encodes its requests, as it does for another node. */
const api = shareGateway({}, { ownStore: undefined });
const SLOW = 'slow-header';
const COUNT = 10;
const headers = Object.fromEntries([SLOW, ...range(5_000)].map((name) => [name, 'v']));

// This test goes first, because the next one may leave the decoding of a background task behind.
test.serial('lists with many headers are decoded one after the other, and at most eight wait', async (t) => {
  const message = encode('QueueMessage', { headers: range(6_000).map((at) => ({ name: `h${at}` })) });
  const order: number[] = [];
  const lists = range(9).map((at) =>
    mapRecords([{ message }, { message }], () => {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5);
      order.push(at);
    }),
  );
  await Promise.all(lists);
  t.deepEqual(
    order,
    [8, ...range(8)].flatMap((at) => [at, at]),
  );
});

test.serial('no turn of the event loop converts a whole batch with many headers', async (t) => {
  const client = await open(t, api.url);
  await client.createQueue('failed', SETTINGS);
  await client.createQueue('jobs', { deadLetterQueue: 'failed', ...SETTINGS });
  let [in_this_turn, most_in_a_turn, all] = [0, 0, 0];
  /** Each message uses up the budget of a turn, however fast the machine is. */
  const count = (text: string): string => {
    if (text !== SLOW) return text;
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5);
    if (in_this_turn === 0) {
      setImmediate(() => {
        in_this_turn = 0;
      });
    }
    [in_this_turn, all] = [in_this_turn + 1, all + 1];
    most_in_a_turn = Math.max(most_in_a_turn, in_this_turn);
    return text;
  };
  const [read, write, encodeTable] = [WireReader.prototype.string, WireWriter.prototype.string, Table.prototype.encode];
  WireReader.prototype.string = function () {
    return count(read.call(this));
  };
  WireWriter.prototype.string = function (text) {
    write.call(this, count(text));
  };
  Table.prototype.encode = function (value) {
    for (const _ of (value as { messages?: unknown[] }).messages ?? []) count(SLOW);
    return encodeTable.call(this, value);
  };
  const check = async <Result>(step: string, run: () => Promise<Result>): Promise<Result> => {
    [most_in_a_turn, all] = [0, 0];
    const result = await run();
    t.true(
      all >= COUNT && most_in_a_turn <= COUNT / 2,
      `${step} converted ${most_in_a_turn} of ${all} messages in one turn`,
    );
    return result;
  };

  const messages = range(COUNT).map((at) => ({ body: String(at), tenant: `t${at}`, headers }));
  await check('a send', () => api.call('POST', '/v1/queues/jobs/messages', { messages }));
  await check('a listing', () => api.call('GET', '/v1/queues/jobs/messages'));
  await check('the list of tenants', () => api.call('GET', '/v1/queues/jobs/tenants'));
  // On the stream, the gateway passes these messages on without converting them.
  const over_http = (await open(t, api.url, { transport: 'http' })).queue('jobs');
  const received = await check('a receive', () => over_http.receive({ max: COUNT }));
  t.deepEqual(
    received.map((each) => ({ ...each.headers })),
    Array(COUNT).fill(headers),
  );
  await check('forwarding', async () => {
    await Promise.all(received.map((each) => each.nack({ dead: true })));
    await until(
      'the dead letters have arrived',
      async () => (await api.call('GET', '/v1/queues/failed/messages')).body.messages.length === COUNT,
    );
  });
  const forwarded = await check('a receive on the stream', () => client.queue('failed').receive({ max: COUNT }));
  await Promise.all(forwarded.map((each) => each.release()));
  await check('the list of finished messages', () => api.call('GET', '/v1/queues/jobs/messages?order=desc'));
  await check('a redrive', () => api.call('POST', '/v1/queues/jobs/dead-letters/redrive', { all: true }));
});
