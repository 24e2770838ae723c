/** A send whose body arrives slowly. This file needs a process of its own, because it replaces `performance.now`. */
import test from 'ava';
import { Exchange } from '../../../src/ts/gateway/api/exchange.js';
import { TIMEOUT_MS } from '../../../src/ts/store_client/queues/connection/connection.js';

test('a slow upload leaves a send all of its time for retries', (t) => {
  let now_ms = 0;
  performance.now = () => now_ms;
  t.teardown(() => void Reflect.deleteProperty(performance, 'now'));
  const traffic = { add: () => undefined, small_sends: { hasRoom: () => true, charge: () => undefined } };
  const exchange: Exchange = Reflect.construct(Exchange, [traffic, false]);
  now_ms += 2 * TIMEOUT_MS;
  void exchange.waitToSend(1);
  t.is(exchange.left_ms, TIMEOUT_MS);
});
