import test from 'ava';
import { Exchange } from '../../../src/ts/gateway/api/exchange.js';
import type { OperationCall } from '../../../src/ts/gateway/api/operation.js';
import { receiveMessages } from '../../../src/ts/gateway/api/receiving/receive.js';
import { Traffic } from '../../../src/ts/gateway/api/traffic.js';

class BodilessExchange extends Exchange {
  readBody() {
    return Promise.resolve(Buffer.alloc(0));
  }
}

/** A call whose caller has every right, and whose client has nothing but `lease`. */
function callWith(receive: (queue: string, options: object) => Promise<unknown>, traffic: Traffic): OperationCall {
  const caller = { may: () => true, checkKey: () => undefined };
  return {
    client: { lease: receive },
    caller,
    exchange: new BodilessExchange(traffic, false),
  } as unknown as OperationCall;
}

test('a gateway bounds the receives that wait, for each queue and in all, and frees their places', async (t) => {
  const traffic = new Traffic(256 * 1024 * 1024);
  const ends: (() => void)[] = [];
  const receive = () => new Promise((resolve) => ends.push(() => resolve(undefined)));
  const start = (queue: string, wait_ms: number) => receiveMessages(callWith(receive, traffic), queue, { wait_ms });
  const outcomes: Promise<string>[] = [];
  /** Starts receives, and returns how many of them have reached the stores. */
  const admitted = (count: number, queue: string, wait_ms = 1_000) => {
    const before = ends.length;
    for (let left = count; left > 0; left -= 1) outcomes.push(start(queue, wait_ms).then(String, ({ code }) => code));
    return ends.length - before;
  };
  t.deepEqual([admitted(6_100, 'jobs'), admitted(2_100, 'other'), admitted(1, 'third')], [6_000, 2_000, 0]);
  t.is(admitted(1, 'jobs', 0), 1);
  for (const end of ends) end();
  t.deepEqual(new Set(await Promise.all(outcomes)), new Set(['', 'overloaded']));
  t.is(admitted(1, 'jobs'), 1);
});
