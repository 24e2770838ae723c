/** The version of a workflow, and the check of changed steps. */
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { SILENT_LOGGER } from '../../../../src/ts/common/diagnostics/logger.js';
import type { Message, MessageHandler, Step, WorkOptions } from '../../../../src/ts/index.js';
import { like } from '../../../support/like.js';
import { until } from '../../../support/waiting.js';
import { fail, openShop, type Shop } from './shop.js';

/** Runs some steps with a worker that then closes, and wakes the workflow behind them. */
async function runUntilPacked(shop: Shop, steps: (step: Step) => Promise<unknown>, options?: WorkOptions) {
  const worker = shop.work(({ step }) => steps(step).then(() => step.waitFor('packed')), options);
  await shop.untilWaiting('packed');
  await worker.close();
  await shop.orders.signal(shop.id, 'packed');
}

/** Declares the tests. */
export function versionCases(url: string): void {
  for (const version of [undefined, 1]) {
    test(`a workflow keeps version ${version ?? 0} until it continues as new`, async (t) => {
      const shop = await openShop(t, url);
      await runUntilPacked(shop, async (step) => shop.ledger.push(String(step.version)), { version });
      const handler = async ({ step }: Message) => {
        shop.ledger.push(String(step.version));
        if (step.carried === undefined) await step.waitFor('packed').then(() => step.continueAsNew(true));
      };
      shop.work(handler, { version: 2 });
      t.is(await shop.end(), `acknowledged: ${version ?? 0} ${version ?? 0} 2`);
    });
  }

  test('the version is stored before the first action', async (t) => {
    const shop = await openShop(t, url);
    const charging = shop.stopAt('charge');
    const worker = shop.work(({ step }) => step.run('charge', shop.act('charge')), { version: 1 });
    await charging.reached;
    await worker.close({ timeoutMs: 0 });
    shop.work(({ step }) => shop.ledger.push(String(step.version)), { version: 2 });
    t.is(await shop.end(), 'acknowledged: 1');
  });

  for (const kind of ['work', 'workKinds', 'workBatch'] as const) {
    test(`${kind} postpones a workflow of a later version before it decodes the body`, async (t) => {
      const warnings: unknown[] = [];
      // A stalled machine also causes warnings about the server.
      const warn = (_: unknown, line = ''): void => void (line.includes('workflow') && warnings.push(line));
      const shop = await openShop(t, url, { logger: { ...SILENT_LOGGER, warn } });
      await runUntilPacked(shop, async () => undefined, { version: 2 });
      const old = shop.client.queue(shop.orders.name, { codec: { encode: fail, decode: fail } });
      const options = { version: 1, onError: (error: unknown) => shop.errors.push(error) };
      const worker =
        kind === 'workKinds' ? old.workKinds([old.kind('other').handledBy(fail)], options) : old[kind](fail, options);
      await until('the worker has met the workflow', () => warnings.length > 0);
      await worker.close();
      t.deepEqual(warnings, ['a workflow began under a later version, so it is left to other workers']);
      t.deepEqual(shop.errors, []);
      like(t, await shop.status(), { outcome: undefined, reason: undefined });
    });
  }

  test('a worker refuses a version that is no integer', async (t) => {
    const shop = await openShop(t, url);
    t.throws(() => shop.work(fail, { version: 1.5 }), { message: /version must be an integer/ });
    t.throws(() => shop.orders.workBatch(fail, { version: -1 }), { message: /version must be an integer/ });
  });

  test(`a renamed step fails the attempt`, async (t) => {
    const shop = await openShop(t, url, {}, { maxAttempts: 1 });
    await runUntilPacked(shop, (step) => step.run('charge', shop.act('charge')));
    shop.work(({ step }) => step.run('pay', shop.act('pay')).catch(() => shop.ledger.push('caught')));
    t.is(await shop.end(), 'dead_lettered: charge');
    t.is(shop.errors.map((error) => Object(error).code).join(), 'steps_changed');
    t.regex(String(shop.errors[0]), /"pay".*"charge".*version/);
  });

  test('a worker notices the rename of a step that has only begun', async (t) => {
    const shop = await openShop(t, url, {}, { maxAttempts: 1 });
    const order =
      (name: string) =>
      async ({ step }: Message) => {
        await step.run('check', () => 1);
        await shop.run(step, name);
      };
    const charging = shop.stopAt('charge');
    const worker = shop.work(order('charge'));
    await charging.reached;
    await worker.close({ timeoutMs: 0 });
    shop.work(order('pay'));
    t.is(await shop.end(), 'dead_lettered: ');
    like(t, shop.errors, [{ code: 'steps_changed' }]);
  });

  const IN_FLIGHT = {
    'takes its key': (shop: Shop, step: Step, name: string) => step.run(name, shop.act(name)),
    'reads its key through a wrapper': (shop: Shop, step: Step, name: string) =>
      step.run(name, (...[{ idempotencyKey, attempt, signal }]) => shop.act(name)({ idempotencyKey, attempt, signal })),
  };
  for (const [kind, run] of Object.entries(IN_FLIGHT)) {
    test(`a worker notices the rename of a first step that was running, and ${kind}`, async (t) => {
      const shop = await openShop(t, url, {}, { maxAttempts: 1 });
      const charging = shop.stopAt('charge');
      const worker = shop.work(({ step }) => run(shop, step, 'charge'));
      await charging.reached;
      await shop.status();
      await worker.close({ timeoutMs: 0 });
      shop.work(({ step }) => run(shop, step, 'pay'));
      t.is(await shop.end(), 'dead_lettered: ');
      like(t, shop.errors, [{ code: 'steps_changed' }]);
    });
  }

  test('a redrive does not accept the rename of a failed step, but a higher version does', async (t) => {
    const shop = await openShop(t, url, {}, { maxAttempts: 1 });
    const deploy = async (handler: MessageHandler, version: number): Promise<string> => {
      const worker = shop.work(handler, { version });
      await shop.redrive();
      const end = await shop.end();
      await worker.close();
      return end;
    };
    // Only an action that takes its context waits for the record of its start, which a stalled server may otherwise miss.
    const first = shop.work(({ step }) => step.run('charge', (_context) => fail()), { version: 1 });
    await shop.end();
    await first.close();
    const renamed: MessageHandler = ({ step }) => step.run('pay', shop.act('pay'));
    t.is(await deploy(renamed, 1), 'dead_lettered: ');
    like(t, shop.errors.at(-1), { code: 'steps_changed' });
    t.is(await deploy(renamed, 2), 'acknowledged: pay');
  });

  test('a worker notices the rename of a step that ran alone after concurrent ones, whatever its version', async (t) => {
    const shop = await openShop(t, url, {}, { maxAttempts: 1 });
    const order = (name: string) => async (step: Step) => {
      await Promise.all([step.run('price', () => 1), step.run('stock', () => 2)]);
      await step.run(name, shop.act(name));
    };
    await runUntilPacked(shop, order('charge'));
    shop.work(({ step }) => order('pay')(step), { version: 1 });
    t.is(await shop.end(), 'dead_lettered: charge');
    like(t, shop.errors, [{ code: 'steps_changed' }]);
  });

  test('a worker notices the rename of a concurrent step before an open wait', async (t) => {
    const shop = await openShop(t, url, {}, { maxAttempts: 1 });
    const order = (name: string) => (step: Step) =>
      Promise.all([step.run(name, shop.act(name)), step.run('stock', () => 2)]);
    await runUntilPacked(shop, order('charge'));
    shop.work(({ step }) => order('pay')(step).then(() => step.waitFor('packed')));
    t.is(await shop.end(), 'dead_lettered: charge');
    like(t, shop.errors, [{ code: 'steps_changed' }]);
  });

  test('a handler that reaches its open wait may leave out concurrent steps', async (t) => {
    const shop = await openShop(t, url, {}, { maxAttempts: 1 });
    await runUntilPacked(shop, (step) => Promise.all(['a', 'b'].map((name) => step.run(name, () => 1))));
    shop.work(({ step }) => step.waitFor('packed').then(() => step.run('ship', shop.act('ship'))));
    t.is(await shop.end(), 'acknowledged: ship');
  });

  test('a handler that returns before concurrent steps with pending undos is not acknowledged', async (t) => {
    const shop = await openShop(t, url);
    await runUntilPacked(shop, (step) => Promise.all([shop.run(step, 'charge'), step.run('stock', () => 2)]));
    shop.work(() => undefined);
    t.is(await shop.end(), 'dead_lettered: charge');
    like(t, shop.errors, [{ code: 'undo_missing' }]);
  });

  test('a worker sends no second child for a renamed invoke, whatever its version', async (t) => {
    const shop = await openShop(t, url, {}, { maxAttempts: 1 });
    const shipments = await shop.newQueue();
    const worker = shop.work(({ step }) => step.invoke('ship', shipments, 'box'));
    await shop.untilWaiting('ship');
    await worker.close();
    shop.work(({ step }) => step.invoke('send', shipments, 'box'), { version: 1 });
    shipments.work(() => void shop.ledger.push('shipped'));
    t.is(await shop.end(), 'dead_lettered: shipped');
    like(t, shop.errors, [{ code: 'steps_changed' }]);
  });

  test('steps that were running together may start again one at a time', async (t) => {
    const shop = await openShop(t, url);
    const stops = ['a', 'b'].map((name) => shop.stopAt(name).reached);
    const worker = shop.work(({ step }) => Promise.all(['a', 'b'].map((name) => step.run(name, shop.act(name)))));
    await Promise.all(stops);
    await worker.close({ timeoutMs: 0 });
    shop.work(({ step }) => step.run('a', shop.act('a')).then(() => step.run('b', shop.act('b'))));
    t.is(await shop.end(), 'acknowledged: a b');
    t.deepEqual(shop.errors, []);
  });

  test('an unchanged handler continues although a slow branch calls its failed step late', async (t) => {
    const shop = await openShop(t, url, {}, { maxAttempts: 4 });
    const charging = shop.stopAt('charge');
    const worker = shop.work(({ step }) => step.run('charge', shop.act('charge')));
    await charging.reached;
    await worker.close({ timeoutMs: 0 });
    shop.work(({ step }) =>
      Promise.all([step.run('mail', () => 1), delay(1_500).then(() => step.run('charge', shop.act('charge')))]),
    );
    t.is(await shop.end(), 'acknowledged: charge');
  });

  test('a handler that returns before a step with a pending undo is not acknowledged', async (t) => {
    const shop = await openShop(t, url);
    await runUntilPacked(shop, (step) => shop.run(step, 'charge'));
    shop.work(() => undefined);
    t.is(await shop.end(), 'dead_lettered: charge');
    t.regex(String(shop.errors[0]), /returned without calling step "charge".*cancelled order/);
  });

  test('a handler may return early once its final step has begun', async (t) => {
    const shop = await openShop(t, url);
    await runUntilPacked(shop, (step) =>
      shop.run(step, 'charge').then(() => step.run('ship', shop.act('ship'), { final: true })),
    );
    shop.work(() => undefined);
    t.is(await shop.end(), 'acknowledged: charge ship');
  });

  test('a worker lets a new step wait for a recorded one, and ignores nested steps', async (t) => {
    const shop = await openShop(t, url);
    const charge = (step: Step) => step.run('charge', () => step.run('inner', shop.act('charge')));
    await runUntilPacked(shop, charge);
    shop.work(async ({ step }) => {
      const mailing = step.run('mail', shop.act('mail'));
      // Unlike a request, a shorter timer ends before the client's wait of one second on any machine.
      await delay(50);
      shop.ledger.push('called');
      await Promise.all([charge(step), mailing]);
    });
    t.is(await shop.end(), 'acknowledged: charge called mail');
  });
}
