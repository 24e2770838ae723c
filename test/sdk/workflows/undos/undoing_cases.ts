/** What may happen while undos run, and the calls that cannot have them. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { once } from 'node:events';
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import type { RunOptions } from '../../../../src/ts/index.js';
import { Message } from '../../../../src/ts/sdk/api/message.js';
import { expiryError } from '../../../../src/ts/sdk/leases/lease.js';
import { like } from '../../../support/like.js';
import { until } from '../../../support/waiting.js';
import { proxy } from '../../client/fake_server.js';
import { gate } from '../../client/fixture.js';
import { fail, openShop, refuse, type Shop, TWICE } from './shop.js';

/** Charges, reserves, and is refused. */
function refusedOrder(shop: Shop, options?: RunOptions) {
  return async ({ step }: Message): Promise<void> => {
    await shop.run(step, 'charge', options);
    await shop.run(step, 'reserve', options);
    refuse();
  };
}

/** Leaves an aborted order that has been charged, and has no worker. */
async function abortAfterCharge(shop: Shop): Promise<void> {
  const worker = shop.work(({ step }) => shop.run(step, 'charge').then(() => step.waitFor('packed')));
  await shop.untilWaiting('packed');
  await worker.close();
  await shop.orders.abort(shop.id);
}

/** Declares the tests. */
export function undoingCases(url: string): void {
  for (const is_aborted of [false, true]) {
    test(`an undo has the retries of its step${is_aborted ? ', also if an abort has come meanwhile' : ''}`, async (t) => {
      const shop = await openShop(t, url);
      shop.before.set('-charge', async () => {
        if (is_aborted) await shop.orders.abort(shop.id);
        if (shop.contexts.get('-charge')?.attempt !== 4) fail();
      });
      shop.work(refusedOrder(shop, { retry: { maxAttempts: 4, backoffMinMs: 5 } }));
      t.is(await shop.end(), `${is_aborted ? 'aborted' : 'dead_lettered'}: charge reserve -reserve -charge`);
      if (!is_aborted) t.regex((await shop.status())?.reason ?? '', /refused/);
    });
  }

  const FAILURES: Record<string, [() => unknown, RunOptions, RegExp]> = {
    "uses up the message's attempts": [fail, {}, /down/],
    'uses up its own attempts': [fail, { retry: TWICE }, /down/],
    'is refused': [refuse, {}, /refused/],
  };
  for (const [title, [undo, options, cause]] of Object.entries(FAILURES)) {
    test(`an undo that ${title} makes a dead letter that names it, and a redrive continues`, async (t) => {
      const shop = await openShop(t, url);
      shop.before.set('-charge', undo);
      shop.before.set('reserve', () => shop.orders.abort(shop.id));
      shop.work(refusedOrder(shop, options));
      t.is(await shop.end(), 'dead_lettered: charge reserve -reserve');
      t.regex((await shop.status())?.reason ?? '', /the undo of step "charge" has failed: /);
      t.regex((await shop.status())?.reason ?? '', cause);
      shop.before.clear();
      await shop.redrive();
      t.is(await shop.end(), 'aborted: charge reserve -reserve -charge');
    });
  }

  test('an undo has the time limit and the asynchronous context of its step, and cannot call steps', async (t) => {
    const shop = await openShop(t, url);
    const tenant = new AsyncLocalStorage<string>();
    const seen: unknown[] = [];
    shop.work(async ({ step }) => {
      const undo: RunOptions['undo'] = ({ attempt, signal }) => {
        seen.push(tenant.getStore());
        if (attempt > 1) return step.run('refund', shop.act('refund'));
        return once(signal, 'abort')
          .then(() => delay(100))
          .then(() => seen.push('end'));
      };
      await tenant.run('acme', () => step.run('charge', () => 1, { undo, timeoutMs: 1, retry: TWICE }));
      refuse();
    });
    t.is(await shop.end(), 'dead_lettered: ');
    t.regex((await shop.status())?.reason ?? '', /step "refund" cannot run inside an undo/);
    t.deepEqual(seen, ['acme', 'end', 'acme']);
  });

  test('a worker that closes finishes the running undo, and leaves the others to the next one', async (t) => {
    const shop = await openShop(t, url);
    const releasing = shop.stopAt('-reserve');
    const worker = shop.work(refusedOrder(shop));
    await releasing.reached;
    const closed = worker.close({ timeoutMs: 600_000 });
    releasing.resume();
    await closed;
    t.deepEqual(shop.ledger, ['charge', 'reserve', '-reserve']);
    const hooked = gate<unknown>();
    shop.work(refusedOrder(shop), { onDeadLetter: hooked.open });
    t.is(await shop.end(), 'dead_lettered: charge reserve -reserve -charge');
    t.regex(String(await hooked.opened), /refused/);
  });

  test('an undo that a closing worker has given up runs again under the same key', async (t) => {
    const shop = await openShop(t, url);
    const releasing = shop.stopAt('-reserve');
    const worker = shop.work(refusedOrder(shop));
    await releasing.reached;
    const { idempotencyKey } = shop.contexts.get('-reserve') ?? {};
    await worker.close({ timeoutMs: 0 });
    shop.work(refusedOrder(shop));
    t.is(await shop.end(), 'dead_lettered: charge reserve -reserve -charge');
    t.is(shop.contexts.get('-reserve')?.idempotencyKey, idempotencyKey);
    releasing.resume();
    await until('the late undo has ended', () => shop.ledger.length >= 5);
    t.is(await shop.end(), 'dead_lettered: charge reserve -reserve -charge -reserve');
  });

  test('a worker that has lost its lease starts no further undo', async (t) => {
    const shop = await openShop(t, url);
    const releasing = shop.stopAt('-reserve');
    const started = gate<Message>();
    const worker = shop.work((message) => {
      started.open(message);
      return refusedOrder(shop)(message);
    });
    await releasing.reached;
    const closed = worker.close();
    await fetch(`${url}/v1/queues/${shop.orders.name}/release`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ receipts: [Message.leaseOf(await started.opened).json.receipt] }),
    });
    shop.work(refusedOrder(shop));
    t.is(await shop.end(), 'dead_lettered: charge reserve -reserve -charge');
    releasing.resume();
    await closed;
    t.is(await shop.end(), 'dead_lettered: charge reserve -reserve -charge -reserve');
    like(t, shop.errors.at(-1), { code: 'lease_lost' });
  });

  test('a refusal is undone although its worker has given up a lease that is still valid', async (t) => {
    const shop = await openShop(t, url);
    let runs = 0;
    shop.work(async (message) => {
      await shop.run(message.step, 'charge');
      // The worker's timer does this if the replies to its extensions are late.
      if (++runs === 1) Message.leaseOf(message).abort(expiryError());
      refuse();
    });
    t.is(await shop.end(), 'dead_lettered: charge -charge');
    t.regex((await shop.status())?.reason ?? '', /refused/);
  });

  for (const has_sends of [false, true]) {
    test(`an abort that overtakes an ack ${has_sends ? 'with' : 'without'} sends starts the undos, and is no error`, async (t) => {
      const server = await proxy(t, url, async ({ path }, forward) => {
        if (path.endsWith('/ack')) await shop.orders.abort(shop.id);
        return forward();
      });
      const shop: Shop = await openShop(t, server.url, { transport: 'http' });
      const mails = await shop.newQueue();
      const worker = shop.work(async (message) => {
        await shop.run(message.step, 'charge');
        if (has_sends) message.sendOnAck(mails, 'thanks');
      });
      t.is(await shop.end(), 'aborted: charge -charge');
      await worker.close();
      t.deepEqual(shop.errors, []);
    });
  }

  test('a forced abort during an undo skips the others', async (t) => {
    const shop = await openShop(t, url);
    shop.before.set('-reserve', () => shop.orders.abort(shop.id, { force: true }));
    const worker = shop.work(refusedOrder(shop));
    await until('the undo has ended', () => shop.ledger.length === 3);
    await worker.close();
    t.is(await shop.end(), 'aborted: charge reserve -reserve');
  });

  const LACKING: Record<string, (shop: Shop) => unknown> = {
    'reads no step': (shop) => shop.work(() => undefined),
    'has renamed the step': (shop) => shop.work(({ step }) => shop.run(step, 'pay')),
    'gets batches': (shop) => shop.orders.workBatch(() => undefined, { onError: (error) => shop.errors.push(error) }),
  };
  for (const [title, startWorker] of Object.entries(LACKING)) {
    test(`a handler that ${title} makes a dead letter of an aborted workflow`, async (t) => {
      const shop = await openShop(t, url);
      await abortAfterCharge(shop);
      startWorker(shop);
      t.is(await shop.end(), 'dead_lettered: charge');
      like(t, shop.errors.at(-1), { code: 'undo_missing' });
      t.regex((await shop.status())?.reason ?? '', /undo of step "charge"|workBatch/);
    });
  }

  test('an undo runs although its handler declares it only after a call that never settles', async (t) => {
    const shop = await openShop(t, url);
    await abortAfterCharge(shop);
    shop.work(async ({ step }) => {
      void step.run('new', shop.act('new'));
      await shop.status();
      await shop.run(step, 'charge');
    });
    t.is(await shop.end(), 'aborted: charge -charge');
  });

  const OUTAGES: Record<string, (message: Message) => unknown> = { throws: fail, nacks: (message) => message.nack() };
  for (const [title, react] of Object.entries(OUTAGES)) {
    test(`a handler that ${title} before it declares an undo gets another attempt`, async (t) => {
      const shop = await openShop(t, url);
      await abortAfterCharge(shop);
      let runs = 0;
      shop.work((message) => (++runs === 1 ? react(message) : shop.run(message.step, 'charge')));
      t.is(await shop.end(), 'aborted: charge -charge');
      t.regex(shop.errors.join(), react === fail ? /undo of step "charge", because it has failed: down$/ : /^$/);
    });
  }

  test('a handler that is refused before it declares an undo makes a dead letter with both facts', async (t) => {
    const shop = await openShop(t, url);
    await abortAfterCharge(shop);
    shop.work(refuse);
    t.is(await shop.end(), 'dead_lettered: charge');
    t.regex((await shop.status())?.reason ?? '', /undo of step "charge", because it has failed: refused/);
    t.is(shop.errors.length, 1);
  });

  test('a postponement counts only while an undo is missing', async (t) => {
    const shop = await openShop(t, url);
    await abortAfterCharge(shop);
    let runs = 0;
    shop.work(async (message) => {
      runs += 1;
      if (runs > 1) await shop.run(message.step, 'charge');
      await message.postpone(runs === 1 ? 1 : 600_000);
    });
    t.is(await shop.end(), 'aborted: charge -charge');
    t.deepEqual([runs, shop.errors], [2, []]);
  });

  const INVALID: [RegExp, (message: Message, shop: Shop) => unknown][] = [
    [/both undo and final/, ({ step }, shop) => shop.run(step, 'charge', { final: true })],
    [/option undo inside another step/, ({ step }, shop) => step.run('outer', () => shop.run(step, 'charge'))],
    [/may have 242 bytes/, ({ step }, shop) => shop.run(step, 'x'.repeat(243))],
    [/undo must be a function/, ({ step }, shop) => step.invoke('charge', shop.orders, 1, { undo: 'refund' as never })],
    [/final must be true or false/, ({ step }, shop) => step.invoke('ship', shop.orders, 1, { final: 1 as never })],
  ];
  for (const [reason, handler] of INVALID) {
    test(`an invalid declaration makes a dead letter at once: ${reason.source}`, async (t) => {
      const shop = await openShop(t, url);
      shop.work((message) => handler(message, shop));
      t.is(await shop.end(), 'dead_lettered: ');
      t.regex((await shop.status())?.reason ?? '', reason);
      t.is(shop.errors.length, 1);
    });
  }

  test('a step cannot have an undo in a batch or after receive', async (t) => {
    const [batched, received] = [await openShop(t, url), await openShop(t, url)];
    batched.orders.workBatch(([one]) => one && batched.run(one.step, 'charge'), { onError: () => undefined });
    t.is(await batched.end(), 'dead_lettered: ');
    t.regex((await batched.status())?.reason ?? '', /inside workBatch/);
    const [message] = await received.orders.receive({ waitMs: 60_000 });
    await t.throwsAsync(async () => message && received.run(message.step, 'charge'), { message: /outside a worker/ });
  });

  test('a step is recorded before a settlement that follows it at once', async (t) => {
    const shop = await openShop(t, url);
    let runs = 0;
    shop.work(async (message) => {
      runs += 1;
      await shop.run(message.step, 'charge');
      if (runs === 1) void message.release();
    });
    t.is(await shop.end(), 'acknowledged: charge');
    t.is(runs, 2);
  });

  test('a step is recorded before the action of a plain step starts', async (t) => {
    const shop = await openShop(t, url);
    let recorded: unknown;
    shop.work(async ({ step }) => {
      await shop.run(step, 'charge');
      await step.run('look', () => {
        recorded = shop.status().then((status) => status?.steps?.map(({ name }) => name));
        return recorded;
      });
    });
    await shop.end();
    t.deepEqual(await recorded, ['charge']);
  });
}
