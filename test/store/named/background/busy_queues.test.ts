/** How the commands of a busy queue share commits. Commands that are proposed at the same time share one. */
import test, { type ExecutionContext } from 'ava';
import { LEASE_WAIT_MS_MAX } from '../../../../src/ts/protocol/queues/limits.js';
import type { ReceiveOptions } from '../../../../src/ts/store_client/queues/receiver.js';
import { bodiesOf, message, receiptsOf, sendAll } from '../fixture.js';
import { startVirtual } from './virtual_store.js';

/** Starts a queue whose client has just received a message without much waiting. */
async function startBusy(t: ExecutionContext) {
  const virtual = startVirtual(t);
  const { clock, store, client, run } = virtual;
  await run(client.catalog.createQueue('q', { lease_ms: 3_600_000 }));
  const send = (body: string, fields = {}) => sendAll(client, 'q', message(body, fields));
  await run(send('first', { key: 'k' }));
  const first = await run(client.receive('q', { wait_ms: 60_000 }));
  const proposed: [operation: string, at_ms: number][] = [];
  store.log.intercept = (operation) => proposed.push([operation, clock.monotonic_ms()]);
  return {
    ...virtual,
    send,
    ackFirst: () => client.leases.ack('q', receiptsOf(first)),
    /** Starts a receive, and lets it reach the store. */
    async startReceive(options: ReceiveOptions = {}, receiver = client) {
      const received = receiver.receive('q', { wait_ms: 60_000, ...options });
      await clock.advance(5);
      return { received };
    },
    /** Sends two messages close together. They are delayed, so the queue stays drained. */
    async sendTwice() {
      await run(send('later', { delay_ms: 3_600_000 }));
      await run(send('later', { delay_ms: 3_600_000 }));
      proposed.length = 0;
    },
    /** The operations that were proposed, with a "+" between those of the same moment. */
    commits: () =>
      proposed
        .map(([operation, at_ms], index) => `${at_ms === proposed[index - 1]?.[1] ? '+' : ' '}${operation}`)
        .join('')
        .trim(),
  };
}

test('a lease of a busy queue shares the commit of the send that it waits for', async (t) => {
  const { run, send, startReceive, commits } = await startBusy(t);
  for (const body of ['a', 'b']) {
    const { received } = await startReceive();
    await run(send(body));
    t.deepEqual(bodiesOf(await run(received)), [body]);
  }
  t.is(commits(), 'send+lease send+lease');
});

test('a receive watches once a queue has become quiet, and writes nothing meanwhile', async (t) => {
  const { clock, run, send, startReceive, commits } = await startBusy(t);
  const { received } = await startReceive();
  await clock.advance(2 * LEASE_WAIT_MS_MAX);
  t.is(commits(), '');
  await run(send('a'));
  t.deepEqual(bodiesOf(await run(received)), ['a']);
  t.is(commits(), 'send lease');
});

test('a waiting lease gets no message that is delayed, blocked by its key or paused', async (t) => {
  const { clock, client, run, send, startReceive, ackFirst, commits } = await startBusy(t);
  const { received } = await startReceive({ max: 10 });
  await run(send('delayed', { delay_ms: 3_600_000 }));
  t.is(commits(), 'send');
  await run(send('blocked', { key: 'k' }));
  await run(ackFirst());
  t.deepEqual(bodiesOf(await run(received)), ['blocked']);

  await run(client.catalog.setPaused('q', 'default', true));
  const paused = await startReceive({ wait_ms: 100 });
  await run(send('paused'));
  await clock.advance(100);
  t.deepEqual(await run(paused.received), []);
});

test('a waiting lease does not overtake a client that has waited longer', async (t) => {
  const { cluster, run, send, startReceive } = await startBusy(t);
  const earlier = await startReceive({}, cluster.connect());
  const later = await startReceive();
  await run(send('a'));
  t.deepEqual(bodiesOf(await run(earlier.received)), ['a']);
  await run(send('b'));
  t.deepEqual(bodiesOf(await run(later.received)), ['b']);
});

test('a receive that is aborted while its lease waits costs the message no attempt', async (t) => {
  const { client, run, send, startReceive, commits } = await startBusy(t);
  const abort = new AbortController();
  const { received } = await startReceive({ signal: abort.signal });
  abort.abort();
  await run(Promise.all([send('a'), t.throwsAsync(received, { code: 'ABORTED' })]));
  t.is(commits(), 'send+lease settle');
  t.like(await run(client.receive('q')), [{ attempt: 1 }]);
});

test('a receive from a busy queue outlasts an outage that is longer than its timeout', async (t) => {
  const { clock, store, run, send, startReceive } = await startBusy(t);
  store.is_reachable = false;
  const { received } = await startReceive({ timeout_ms: 100 });
  await clock.advance(1_000);
  store.is_reachable = true;
  await run(send('a'));
  t.deepEqual(bodiesOf(await run(received)), ['a']);
});

test('between frequent sends, an ack shares the next commit and is confirmed only with it', async (t) => {
  const { clock, run, send, sendTwice, ackFirst, commits } = await startBusy(t);
  await sendTwice();
  let is_confirmed = false;
  const acked = ackFirst().finally(() => {
    is_confirmed = true;
  });
  await clock.advance(4);
  t.deepEqual([commits(), is_confirmed], ['', false]);
  await run(send('a'));
  t.deepEqual(await run(acked), [null]);
  t.is(commits(), 'settle+send');
});

test('a deferred ack is proposed by itself if no command follows', async (t) => {
  const { run, sendTwice, ackFirst, commits } = await startBusy(t);
  await sendTwice();
  t.deepEqual(await run(ackFirst()), [null]);
  t.is(commits(), 'settle');
});

test('an ack is proposed at once if sends are rare, or if a message waits for it', async (t) => {
  const quiet = await startBusy(t);
  await quiet.clock.advance(100);
  const blocking = await startBusy(t);
  await blocking.run(blocking.send('blocked', { key: 'k' }));
  await blocking.sendTwice();
  for (const { clock, run, ackFirst, commits } of [quiet, blocking]) {
    const acked = ackFirst();
    await clock.advance(1);
    t.is(commits(), 'settle');
    await run(acked);
  }
});
