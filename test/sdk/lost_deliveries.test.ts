import { mock } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import test from 'ava';
import { PhxQueueError } from '../../src/ts/sdk/base/errors.js';
import type { Lease } from '../../src/ts/sdk/leases/lease.js';
import { LostDeliveries, type LostReceive } from '../../src/ts/sdk/leases/lost_deliveries.js';
import { until } from '../support/waiting.js';

const OUTAGE = new PhxQueueError('unreachable', 'no server answers', { retryable: true });

/** A receive that has lost one message. Its first searches, and then its first releases, fail with these errors. */
function lostReceive(search_errors: Error[], release_errors: Error[] = []) {
  const counts = { searches: 0, released: 0 };
  const releaseUnstarted = async (): Promise<void> => {
    if (release_errors.length > 0) throw release_errors.shift();
    counts.released += 1;
  };
  const repeat = async (): Promise<Lease[]> => {
    counts.searches += 1;
    if (search_errors.length > 0) throw search_errors.shift();
    return [{ json: { id: 'm' }, releaseUnstarted } as unknown as Lease];
  };
  const receive: LostReceive = { request_id: 'request', messages_max: 1, repeat };
  return { receive, counts };
}

test('the search for a lost delivery continues through an outage', async (t) => {
  const { receive, counts } = lostReceive([OUTAGE, OUTAGE]);
  await new LostDeliveries().release(receive);
  await until('the message is released', () => counts.released > 0);
  t.deepEqual(counts, { searches: 3, released: 1 });
});

test('a search is repeated if an outage has prevented its release', async (t) => {
  const { receive, counts } = lostReceive([], [OUTAGE]);
  await new LostDeliveries().release(receive);
  await until('the message is released', () => counts.released > 0);
  t.is(counts.searches, 2);
});

test('the last search before a close stops at the first outage', async (t) => {
  const [lost, first, second] = [new LostDeliveries(), lostReceive([OUTAGE]), lostReceive([])];
  lost.releaseLater(first.receive);
  lost.releaseLater(second.receive);
  await lost.releaseWaiting();
  t.deepEqual([first.counts.searches, second.counts.searches], [1, 0]);
  await until('the background has released both', () => second.counts.released > 0);
});

test('a close waits for a search that is running', async (t) => {
  const [lost, { receive, counts }] = [new LostDeliveries(), lostReceive([])];
  void lost.release({ ...receive, repeat: (...call) => nextTurn().then(() => receive.repeat(...call)) });
  await lost.releaseWaiting();
  t.is(counts.released, 1);
});

test('a search that fails goes behind the others', async (t) => {
  const [lost, first, second] = [new LostDeliveries(), lostReceive([OUTAGE]), lostReceive([])];
  const order: string[] = [];
  for (const [name, { receive }] of Object.entries({ first, second })) {
    lost.releaseLater({ ...receive, repeat: (...call) => receive.repeat(...call).finally(() => order.push(name)) });
  }
  await until('both are released', () => first.counts.released + second.counts.released === 2);
  t.deepEqual(order, ['first', 'second', 'first']);
});

test.serial('a search that keeps finding messages ends at its time limit', async (t) => {
  let [now_ms, searches] = [0, 0];
  const clock = mock.method(performance, 'now', () => now_ms);
  t.teardown(() => clock.mock.restore());
  const repeat = async (): Promise<Lease[]> => {
    now_ms += 3_000;
    return [{ json: { id: `m${++searches}` }, releaseUnstarted: async () => undefined } as unknown as Lease];
  };
  const lost = new LostDeliveries();
  const later = mock.method(lost, 'releaseLater', () => undefined);
  await lost.release({ request_id: 'request', messages_max: 10, repeat });
  t.deepEqual({ searches, postponed: later.mock.callCount() }, { searches: 2, postponed: 1 });
});
