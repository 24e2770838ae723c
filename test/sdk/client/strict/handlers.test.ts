/** What a worker does with a mistake that it finds in a body, a result or a workflow. */
import test from 'ava';
import { type Message, PhxQueueError, type Queue, textCodec } from '../../../../src/ts/index.js';
import { Message as MessageClass } from '../../../../src/ts/sdk/api/message.js';
import { STRICT } from '../../../../src/ts/sdk/base/mistakes.js';
import { checkIntegers } from '../../../../src/ts/sdk/formats/rounded_integers.js';
import { like } from '../../../support/like.js';
import { nodeInProcess } from '../../../support/node.js';
import { all, newName, SETTINGS } from '../fixture.js';
import { endOf, openPair, untyped } from './fixture.js';

const url = await nodeInProcess();

const ID = '1152921504606847177';
const ORDER = `{"order":{"ids":[1,${ID}]}}`;
const REFUSAL = {
  code: 'invalid_argument',
  message: /\.order\.ids\.1 is 1152921504606847177, which JavaScript rounds/,
};

/** Sends what the Node.js client could not encode. */
async function post(queue: Queue, route: string, body: object): Promise<void> {
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) };
  const reply = await fetch(`${url}/v1/queues/${queue.name}/${route}`, request);
  const text = await reply.text();
  if (!reply.ok) throw new Error(text);
}

test('finds a rounded integer at every position, and names its path', (t) => {
  const refusalOf = (text: string) => t.throws(() => checkIntegers(STRICT, 'body', text)).message;
  for (let pad = 0; pad < 40; pad += 1) {
    t.regex(refusalOf(`${' '.repeat(pad)}9007199254740993`), /^body is 9007199254740993/);
    t.regex(refusalOf(`[${'1,'.repeat(pad)}-9007199254740993]`), new RegExp(`^body.${pad} is -9`));
  }
  t.regex(refusalOf(`{"a":"x\\\\","":{},"b\\"":[[],{"c":", ${ID}]","d": ${ID}}]}`), /^body\.b"\.1\.d is/);
});

test('accepts digits in strings, fractions, and every number that JavaScript has printed', (t) => {
  const printed = [2 ** 53, 2 ** 53 + 2, 2 ** 60, -(2 ** 63), 1e20, 1e21, 1 / 3, 1e15 + 0.5, Number.MAX_VALUE];
  const texts = [printed, { [ID]: ID, json: ORDER, quoted: `", ${ID}, "` }].map((each) => JSON.stringify(each));
  for (const text of [...texts, `[${ID}.5, ${ID}e0, 0.${ID}]`]) t.notThrows(() => checkIntegers(STRICT, 'body', text));
});

for (const method of ['work', 'workBatch'] as const) {
  test(`a strict ${method} makes a body with a rounded integer a dead letter that keeps its bytes`, async (t) => {
    const { clients, lenient, strict } = await openPair(t, url);
    const { id } = await clients.strict.queue(strict.name, { codec: textCodec }).send(ORDER);
    const worker = strict[method](() => t.fail());
    like(t, await endOf(strict, id), { outcome: 'dead_lettered', attempts: 1 });
    await worker.close();
    const [dead] = await all(strict.deadLetters());
    t.regex(dead?.reason ?? '', REFUSAL.message);
    t.is(dead?.bytes.toString(), ORDER);
    t.throws(() => dead?.body, REFUSAL);
    t.is(await strict.redriveDeadLetters({ all: true }), 1);
    like(t, await lenient.receive(), [{ body: JSON.parse(ORDER) }]);
  });
}

test('a strict client refuses to read a result with a rounded integer, but lists its message', async (t) => {
  const { lenient, strict } = await openPair(t, url);
  const { id } = await lenient.send(1);
  const [message] = await lenient.receive();
  await MessageClass.leaseOf(untyped(message)).settle('ack', { result: ORDER });
  await t.throwsAsync(strict.result(id), REFUSAL);
  const statuses = [
    (await strict.get(id)).groups[0],
    await endOf(strict, id),
    ...(await all(strict.peek({ state: 'settled' }))),
  ];
  t.is(statuses.length, 3);
  for (const status of statuses) t.throws(() => status?.result, REFUSAL);
  t.deepEqual(await lenient.result(id), JSON.parse(ORDER));
});

type Handler = (message: Message, queue: Queue) => unknown;

/** Catches the error of a call, and continues with a step. */
const catching =
  (call: Handler): Handler =>
  async (message, queue) => {
    await Promise.resolve(call(message, queue)).catch(() => undefined);
    await message.step.run('after', () => 1);
  };

// biome-ignore format: the title and the error of a mistake share a line.
const MISTAKES: readonly [title: string, reason: RegExp, handler: Handler][] = [
  ['NaN in a result', /result.sum is NaN/, () => ({ sum: Number.NaN })],
  ['a result that is not JSON', /the result cannot be encoded/, () => 1n],
  ['a result that is too large', /the result exceeds/, async () => 'a'.repeat(2 ** 20)],
  ['an unknown option of a step', /"abortible"/,
    catching(({ step }) => step.run('a', () => 1, untyped({ abortible: false })))],
  ['an invalid last step whose error is caught', /"abortible"/,
    ({ step }) => step.run('a', () => 1, untyped({ abortible: false })).catch(() => 1)],
  ['NaN as the value of a step', /value is NaN/,
    catching(({ step }) => step.run('a', () => Number.NaN, { retry: {} }))],
  ['a sleep until a time in seconds', /not seconds/,
    catching(({ step }) => step.sleepUntil('a', untyped(1_800_000_000)))],
  ['an unknown field of a child', /"delay"/,
    catching(({ step }, queue) => step.spawn('a', queue, [untyped({ body: 1, delay: 1 })]))],
  ['a rounded integer in a signal', /value.order.ids.1 is/, catching(({ step }) => step.waitFor('paid'))],
  ['a rounded integer in one of several signals', /order.ids.1 is/,
    catching(({ step }) => step.waitForAny('a', ['paid']))],
];

for (const [title, reason, handler] of MISTAKES) {
  test(`only a strict worker makes a dead letter of ${title}`, async (t) => {
    const pair = await openPair(t, url, { keepResults: true });
    for (const mode of ['strict', 'lenient'] as const) {
      const queue = pair[mode];
      const children = await pair.clients[mode].createQueue(newName());
      const { id } = await queue.send(1);
      await post(queue, `messages/${id}/signals/paid`, { value: ORDER });
      const worker = queue.work((message) => handler(message, children));
      const end = await endOf(queue, id);
      await worker.close();
      if (mode === 'lenient') t.is(end?.outcome, 'acknowledged');
      else {
        like(t, end, { outcome: 'dead_lettered', attempts: 1 });
        t.regex(end?.reason ?? '', reason);
        t.false((await queue.get(id)).groups[0]?.steps?.some(({ name }) => name === 'after') ?? false);
      }
    }
  });
}

test('a strict workflow refuses a rounded integer in the result of its child', async (t) => {
  const { clients, lenient, strict } = await openPair(t, url);
  const children = await clients.strict.createQueue(newName(), SETTINGS);
  children.work((child) => MessageClass.leaseOf(child).settle('ack', { result: ORDER }));
  strict.work(({ step }) => step.invoke('a', children, 1).catch(() => 1));
  t.regex((await endOf(strict, (await lenient.send(1)).id))?.reason ?? '', REFUSAL.message);
});

test('a strict worker fails the attempt of a handler that continues after a temporary failure', async (t) => {
  const pair = await openPair(t, url);
  const ledgers = { strict: [] as string[], lenient: [] as string[] };
  for (const mode of ['strict', 'lenient'] as const) {
    const worker = pair[mode].work(async ({ step, attempt }) => {
      try {
        await step.run('ship', () => (attempt === 1 ? Promise.reject(new Error('reset')) : ledgers[mode].push('ship')));
      } catch {
        await step.run('refund', () => ledgers[mode].push('refund')).catch(() => undefined);
      }
    });
    like(t, await endOf(pair[mode], (await pair[mode].send(1)).id), { outcome: 'acknowledged' });
    await worker.close();
  }
  t.deepEqual(ledgers, { strict: ['ship'], lenient: ['refund'] });
  t.regex(pair.lines.join(), /cannot follow the temporary failure.*reset.*the option retry/);
});

test('a strict worker does not acknowledge a message whose nack it has refused', async (t) => {
  const { strict } = await openPair(t, url, { maxAttempts: 1 });
  strict.work((message) => message.nack(untyped({ delay: 1 })).catch(() => undefined));
  t.regex((await endOf(strict, (await strict.send(1)).id))?.reason ?? '', /nack option "delay"/);
});

test('a strict worker logs once how to turn on stable_keys, if it runs steps in a queue without them', async (t) => {
  const { clients, lenient, lines, strict } = await openPair(t, url);
  const upgraded = await clients.lenient.createQueue(newName(), SETTINGS);
  const plain = await clients.lenient.createQueue(newName(), SETTINGS);
  const earlier = await upgraded.send(1);
  await upgraded.update({ stableKeys: true });
  for (const { name } of [strict, upgraded]) clients.strict.queue(name).work(({ step }) => step.run('a', () => 1));
  clients.strict.queue(plain.name).work(() => undefined);
  await upgraded.result(earlier.id);
  for (const queue of [lenient, lenient, upgraded, plain]) await queue.result((await queue.send(1)).id);
  t.is(lines.length, 1);
  t.true(lines[0]?.includes(`"phxqueue queue update ${strict.name} --stable-keys"`));
});

test('partly_committed makes a dead letter at once, however the handler treats it', async (t) => {
  const error = new PhxQueueError('partly_committed', 'the claim is unfinished');
  const fail = (): never => {
    throw error;
  };
  const note = (message: Message): void => {
    MessageClass.leaseOf(message).handler.fatal_error = error;
  };
  const starts: ((queue: Queue) => unknown)[] = [
    (queue) => queue.work(fail),
    (queue) => queue.workBatch(fail),
    (queue) => queue.work(({ step }) => step.run('a', fail, { retry: { backoffMinMs: 3_600_000 } })),
    (queue) => queue.work(note),
    (queue) => queue.workBatch((messages) => messages.forEach(note)),
    (queue) => queue.work((message) => Promise.resolve(note(message)).then(() => message.ack())),
    (queue) => queue.work((message) => Promise.resolve(note(message)).then(() => Promise.reject(new Error('other')))),
  ];
  const { clients } = await openPair(t, url);
  for (const start of starts) {
    const queue = await clients.lenient.createQueue(newName(), SETTINGS);
    start(queue);
    const end = await endOf(queue, (await queue.send(1)).id);
    like(t, end, { outcome: 'dead_lettered', attempts: 1 });
    t.regex(end?.reason ?? '', /the claim is unfinished/);
  }
});
