import test from 'ava';
import { WireReader } from '../../../src/ts/protocol/wire_reader.js';
import { WireWriter } from '../../../src/ts/protocol/wire_writer.js';
import { bodiesOf, message, sendAll } from './fixture.js';
import { numbered, shareStore } from './shared_store.js';

const store = shareStore();
const SLOW = 'slow-header';
const HEADERS = [SLOW, ...numbered(2_000)].map((name) => ({ name, value: Buffer.from('v') }));

test.serial('no turn of the event loop converts a whole batch with many headers', async (t) => {
  const name = await store.newQueue();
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
  const [read, write] = [WireReader.prototype.string, WireWriter.prototype.string];
  t.teardown(() => {
    [WireReader.prototype.string, WireWriter.prototype.string] = [read, write];
  });
  WireReader.prototype.string = function () {
    return count(read.call(this));
  };
  WireWriter.prototype.string = function (text) {
    write.call(this, count(text));
  };

  await sendAll(store.client, name, ...numbered(12).map((body) => message(body, { headers: HEADERS })));
  const received = await store.client.receive(name, { max: 12 });
  t.deepEqual(bodiesOf(received), numbered(12));
  t.deepEqual(new Set(received.map(({ headers }) => headers.length)), new Set([HEADERS.length]));
  // The client encodes the request, the store decodes it and encodes the records, and the client decodes those.
  t.true(all >= 4 * 12);
  t.true(most_in_a_turn <= 3, `one turn converted ${most_in_a_turn} messages`);
});
