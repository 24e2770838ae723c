import { setImmediate as endOfTurn } from 'node:timers/promises';
import test from 'ava';
import type { Transport } from '../../src/ts/sdk/transport/transport.js';
import { Settler } from '../../src/ts/sdk/working/settler.js';

const ACKS = 200;

/** Adds acks, each in turns of its own, and returns the receipts of each request. */
async function requestsFor(may_wait: boolean) {
  const requests: string[][] = [];
  const request = async (_method: string, _path: string, { body }: { body: { receipts: string[] } }) => {
    requests.push(body.receipts);
    return { results: body.receipts.map(() => ({ ok: true })) };
  };
  const settler = new Settler({ request, timeout_ms: 60_000 } as unknown as Transport, '/v1/queues/jobs/ack');
  for (let number = 0; number < ACKS; number += 1) {
    void settler.add(String(number), undefined, () => undefined, may_wait);
    await endOfTurn();
  }
  await settler.drain();
  return requests;
}

test('acks that may wait share requests, but the first leaves at once', async (t) => {
  const requests = await requestsFor(true);
  t.deepEqual(requests[0], ['0']);
  t.true(requests.length < ACKS);
  t.is(requests.flat().length, ACKS);
});

test('other acks leave at the end of their turn', async (t) => {
  t.is((await requestsFor(false)).length, ACKS);
});
