import test from 'ava';
import { CallDeadline } from '../../../src/ts/producer/send/call_deadline.js';
import { Line, OpenAdd, Parcel } from '../../../src/ts/producer/send/open_batch.js';

class OneItem extends Parcel {
  readonly size = 1;

  protected onEnd(): void {
    // Nobody waits for it.
  }
}

test('an Add whose calls have ended holds on to none of their items', (t) => {
  const route = { topic_id: 1, store_id: 1, queue_id: 0, addrs: [] };
  const limits = { items_max: 10, bytes_max: 1_000, delay_ms: 0 };
  const add = new OpenAdd('queue', route, limits, new Line('queue', null));
  const bytes = new Uint8Array(8);
  const calls = [1, 2].map(() => new OneItem(new CallDeadline(60_000)));
  for (const call of calls) add.put(call, [{ bytes, length: bytes.length, sequence: 0, due: null }], bytes.length);
  t.deepEqual([add.parcels.length, add.items.length], [2, 2]);
  for (const [first, call] of calls.entries()) call.landed({ cursors: [1n, 2n], sequenced: false }, first);
  add.close();
  t.deepEqual([add.parcels.length, add.items.length], [0, 0]);
});
