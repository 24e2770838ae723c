// A `catch` that reads a value which the journal does not keep takes no other branch in silence.
import { inspect } from 'node:util';
import test, { type ExecutionContext } from 'ava';
import { NonRetryableError, type RunOptions, type Step } from '../../../src/ts/index.js';
import { nodeInProcess } from '../../support/node.js';
import { openShop, type Shop } from './undos/shop.js';

const url = await nodeInProcess();

class BankError extends Error {
  readonly code = 'funds';
}
const response = { status: 402, data: { code: 'funds' } };
const declined = (fields: object) => Object.assign(new NonRetryableError('declined'), fields);

/** What the handler does with the error of its first step. */
type Reaction = (error: unknown, step: Step, shop: Shop) => Promise<unknown>;

/** Runs a workflow until it waits for a new card, and then runs it again. */
async function runTwice(t: ExecutionContext, error: Error, react: Reaction, options?: RunOptions) {
  const shop = await openShop(t, url);
  shop.work(({ step }) =>
    step.run('charge', () => Promise.reject(error), options).catch((caught: unknown) => react(caught, step, shop)),
  );
  await shop.untilWaiting('card');
  await shop.orders.signal(shop.id, 'card');
  return { end: await shop.end(), errors: shop.errors.map(String).join() };
}

const OMITTED: readonly [field: string, Error, (error: unknown) => unknown, RunOptions?][] = [
  ['response.data', declined({ response }), (error) => Object(error).response.data?.code === 'funds'],
  ['response.data', declined({ response }), (error) => 'data' in Object(error).response],
  ['reasons', declined({ reasons: ['funds'] }), (error) => Object(error).reasons?.includes('funds')],
  ['page', declined({ page: 'x'.repeat(4_090) }), (error) => Object(error).page],
  ['cause', declined({ cause: new BankError() }), (error) => Object(error).cause?.code === 'funds'],
  [
    'cause.constructor',
    Object.assign(new BankError(), { status: 402 }),
    (error) => Object(error).cause instanceof BankError,
    { retry: { maxAttempts: 1 } },
  ],
];

for (const [at, [field, error, lacksFunds, options]] of OMITTED.entries()) {
  test(`a branch on ${field} starts no other step in a later run (${at})`, async (t) => {
    const react: Reaction = async (caught, step, shop) => {
      await step.run('log', shop.act('log'));
      await (lacksFunds(caught) ? step.waitFor('card') : step.run('cancel', shop.act('cancel')));
    };
    const { end, errors } = await runTwice(t, error, react, options);
    t.is(end, 'dead_lettered: log');
    t.regex(errors, new RegExp(`has read "${field}" of the error of step "charge".*not called step "card"`));
  });
}

test('such a branch beside another step has only its first effect', async (t) => {
  const { end } = await runTwice(t, declined({ response }), async (error, step, shop) => {
    const mail = Object(error).response.data ? 'remind' : 'block';
    await Promise.all([step.run(mail, shop.act(mail)), step.waitFor('card'), step.run('count', () => 1)]);
  });
  t.is(end, 'dead_lettered: remind');
});

for (const end of ['returns', 'continues as new']) {
  test(`such a branch that ${end} makes a dead letter`, async (t) => {
    const run = await runTwice(t, declined({ response }), async (error, step) => {
      if (Object(error).response.data) await step.waitFor('card');
      else if (end === 'continues as new') await step.continueAsNew();
    });
    t.is(run.end, 'dead_lettered: ');
    t.regex(run.errors, /has read "response.data"/);
  });
}

test('a catch that only logs such a value continues', async (t) => {
  const logged: unknown[] = [];
  const run = await runTwice(t, declined({ response }), async (error, step, shop) => {
    logged.push(Object(error).response.data);
    await step.waitFor('card');
    await step.run('pay', shop.act('pay'));
  });
  t.deepEqual([run, logged], [{ end: 'acknowledged: pay', errors: '' }, [response.data, undefined]]);
});

test('a catch that prints the error and reads what is kept may drop its wait', async (t) => {
  const lines: string[] = [];
  const run = await runTwice(t, declined({ response, cause: new BankError() }), async (error, step, shop) => {
    lines.push(inspect(error));
    if (Object(error).response.status === 402 && lines.length === 1) await step.waitFor('card');
    await step.run('pay', shop.act('pay'));
  });
  t.deepEqual(run, { end: 'acknowledged: pay', errors: '' });
  t.regex(String(lines[1]), /declined.*status: 402/s);
});
