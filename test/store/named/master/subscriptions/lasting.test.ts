/** A lasting subscription that moves between its own node's master and another one, in virtual time. */
import test, { type ExecutionContext } from 'ava';
import { FairBudget } from '../../../../../src/ts/common/throttling/fair_budget.js';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import { RetCode } from '../../../../../src/ts/protocol/ret_code.js';
import { DirectCaller } from '../../../../../src/ts/rpc/server/direct_caller.js';
import type { MasterRecipient } from '../../../../../src/ts/store_client/queues/connection/direct_calls.js';
import { like } from '../../../../support/like.js';
import { startVirtual } from '../../../../support/virtual_store.js';
import { message, sendAll } from '../../fixture.js';

/** Subscribes at a local master that does nothing by itself. Receives go to the store, which stands for the next master. */
async function start(t: ExecutionContext, { leads = true } = {}) {
  const virtual = startVirtual(t);
  const { clock, client, run } = virtual;
  await run(client.catalog.createQueue('q'));
  const own = { leads, recipient: undefined as MasterRecipient | undefined };
  const ignore = (): void => undefined;
  const subscribe = (_request: object, recipient: MasterRecipient) => {
    own.recipient = recipient;
    return { start: ignore, raise: ignore, resume: ignore, cancel: () => recipient.onEnd(undefined), confirm: ignore };
  };
  const subscription = client.subscribe('q', { localMaster: () => (own.leads ? { subscribe } : undefined) });
  const running = subscription.run();
  await clock.advance(10);
  function fail(result: number): void {
    own.leads = false;
    own.recipient?.onEnd(result);
  }
  return { ...virtual, own, subscription, running, fail };
}

test('a subscription that is cancelled after a lease of unknown outcome says that messages may be leased', async (t) => {
  const { run, subscription, running, fail } = await start(t);
  fail(RetCode.PROPOSE);
  subscription.interrupt();
  await run(t.throwsAsync(running).then((error) => like(t, error, { reason: 'unavailable', outcome_unknown: true })));
});

test('a subscription that is cancelled after its master has stepped down without a lease ends without an error', async (t) => {
  const { run, subscription, running, fail } = await start(t);
  fail(RetCode.NOT_MASTER);
  subscription.interrupt();
  t.is(await run(running), undefined);
});

test('an answer of the next master ends the doubt about a lease', async (t) => {
  const { clock, run, subscription, running, fail } = await start(t);
  fail(RetCode.PROPOSE);
  await clock.advance(31_000);
  subscription.interrupt();
  t.is(await run(running), undefined);
});

test('a worker that has waited at the former master confirms a first delivery that the next one has at once', async (t) => {
  const { clock, client, run, running, fail } = await start(t);
  await clock.advance(5_000);
  await run(sendAll(client, 'q', message('a')));
  fail(RetCode.NOT_MASTER);
  t.is(typeof (await run(running))?.confirm, 'function');
});

test('the wait that a delivery reports includes the time before its own node became the master', async (t) => {
  const { clock, run, own, running } = await start(t, { leads: false });
  own.leads = true;
  await clock.advance(31_000);
  own.recipient?.onDelivery(complete('LeaseResponse', { messages: [{ id: 1, lease: 1 }], waited_ms: 500 }), 1);
  const waited_ms = (await run(running))?.waited_ms ?? 0;
  t.true(waited_ms >= 30_500 && waited_ms <= 31_000, String(waited_ms));
});

for (const partitions of [1, 4]) {
  test(`a subscription to ${partitions} partitions outlasts a search that cancels its next request id`, async (t) => {
    const { clock, client, run } = startVirtual(t, 1, 4);
    await run(client.catalog.createQueue('q', { partitions }));
    const running = client.subscribe('q', { request_id: 'w', repeated: false }).run();
    const search = () => run(client.receive('q', { request_id: 'w', cancel: true }));
    await clock.advance(500);
    t.deepEqual(await search(), []);
    await clock.advance(500);
    await run(sendAll(client, 'q', message('a')));
    t.is(typeof (await run(running))?.confirm, 'function');
    t.is((await search()).length, 1);
  });
}

test("subscriptions beyond the number that their own node's master holds share a watch, and get their messages", async (t) => {
  const { clock, store, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('q'));
  const replies = new FairBudget<number>({ bytes_max: Infinity, owner_bytes_max: Infinity });
  const server = {
    beginDirect: () => new DirectCaller(replies),
    endDirect: () => undefined,
    failDirect: () => t.fail(),
  };
  const own = store.service.direct(server, { ip: '127.0.0.1', port: 1, paxos_port: 0 });
  const running = Array.from({ length: 120 }, () => client.subscribe('q', { localMaster: () => own }).run());
  await clock.advance(1_000);
  t.is(store.queues.lines.count, 76);
  await run(sendAll(client, 'q', ...running.map(() => message('a'))));
  t.is((await run(Promise.all(running))).flatMap((last) => last?.reply.messages ?? []).length, 120);
});
