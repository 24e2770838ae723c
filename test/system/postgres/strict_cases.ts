/** What a strict client refuses in the outbox and the inbox. */
import type { ExecutionContext } from 'ava';
import type { Message } from '../../../src/ts/client.js';
import { inbox, outbox, type Queryable } from '../../../src/ts/postgres.js';
import { begin, countRows, installedPool, postgresTest, receiveOne, startRelay } from '../../postgres/fixture.js';
import { newName, open, SETTINGS } from '../../sdk/client/fixture.js';
import { assertEventually } from '../../support/waiting.js';
import { BOOKINGS, ignore, pgLibrary } from './claim_table.js';

const refusal = (message: RegExp) => ({ code: 'invalid_argument', message });
const book = (tx: Queryable) => tx.query("insert into bookings values ('a')");

/** Declares the tests. `url` is that of the PhxQueue server. */
export function strictCases(url: string): void {
  async function setUp(t: ExecutionContext, strict = true) {
    const [pool, client] = [await installedPool(t), await open(t, url, { strict })];
    await pool.query(BOOKINGS);
    const queue = await client.createQueue<number>(newName(), SETTINGS);
    await queue.send(1);
    return { pool, client, queue, message: await receiveOne(queue) };
  }

  postgresTest(
    'a strict client refuses inbox.once and a claim without work, also if the handler catches that',
    async (t) => {
      const { pool, queue, message } = await setUp(t);
      const handler = inbox.once<number, unknown>(pool, (_, tx) => book(tx));
      t.throws(() => queue.work(handler), refusal(/refuses inbox\.once: write inbox\.claim/));
      await t.throwsAsync(handler(message), refusal(/refuses inbox\.once/));
      await t.throwsAsync(message.ack(), refusal(/refuses inbox\.once/));
      const tx = await begin(t, pool);
      const step = async () => await message.step.run('book', () => inbox.claim(tx, message).catch(ignore));
      await t.throwsAsync(step, refusal(/refuses a claim without work/));
      await tx.query('commit');
      t.is(await countRows(pool, 'phxqueue.inbox'), 0);
    },
  );

  postgresTest('a strict client refuses a second claim of the same name, in every delivery', async (t) => {
    const { pool, queue, message } = await setUp(t);
    const twice = pgLibrary(pool).transact(async (tx) => {
      for (let count = 0; count < 2; count += 1) await inbox.claim(tx as Queryable, message, book);
    });
    await t.throwsAsync(twice, refusal(/second inbox\.claim without a name/));
    t.is(await countRows(pool, 'bookings'), 0);
    await message.release();
    for (const is_new of [true, false]) {
      const again = await receiveOne(queue);
      t.is(await inbox.claim(pool, again, book, 'pay'), is_new);
      await t.throwsAsync(inbox.claim(pool, again, book, 'pay'), refusal(/second inbox\.claim named "pay"/));
      await t.throwsAsync(again.ack(), refusal(/its own name/));
      await again.release();
    }
  });

  postgresTest('a strict client refuses a second claim of the same name inside the first', async (t) => {
    const { pool, message } = await setUp(t);
    const claim = inbox.claim(pool, message, (tx) => book(tx).then(() => inbox.claim(tx, message, book).catch(ignore)));
    await t.throwsAsync(claim, refusal(/second inbox\.claim without a name/));
    await t.throwsAsync(message.ack(), refusal(/its own name/));
    t.is(await countRows(pool, 'bookings'), 0);
  });

  postgresTest('a strict client refuses a second claim that overtakes the reply to the first commit', async (t) => {
    const { pool, message } = await setUp(t);
    let second: Promise<unknown> = Promise.resolve();
    const slow = {
      async transaction(run: (tx: Queryable) => Promise<unknown>): Promise<void> {
        await pgLibrary(pool).transact((tx) => run(tx as Queryable));
        second = inbox.claim(pool, message, book);
        await second.catch(ignore);
      },
    };
    t.true(await inbox.claim(slow, message, book));
    await t.throwsAsync(second, refusal(/second inbox\.claim without a name/));
    await t.throwsAsync(message.ack(), refusal(/its own name/));
  });

  postgresTest('a strict client lets each attempt of a step repeat its claim', async (t) => {
    const { pool, queue, message: first } = await setUp(t);
    await first.release();
    const ran: boolean[] = [];
    const action = async (message: Message<number>): Promise<void> => {
      if (ran.push(await inbox.claim(pool, message, book)) === 1) throw new Error('the provider is down');
    };
    const retry = { maxAttempts: 2, backoffMinMs: 1, backoffMaxMs: 1 };
    queue.work(async (message) => await message.step.run('book', () => action(message), { retry }), {
      onError: ignore,
    });
    await queue.result(first.id);
    t.deepEqual(ran, [true, false]);
  });

  for (const strict of [true, false]) {
    postgresTest(
      `a ${strict ? 'strict client refuses' : 'lenient client allows'} the mistakes of outbox and inbox calls`,
      async (t) => {
        const { pool, client, queue, message } = await setUp(t, strict);
        const unknown: object = { nmae: 'a' };
        const manager = { query: pool.query.bind(pool), getRepository: ignore };
        async function leakAndClaim(): Promise<unknown> {
          const leaked = await pool.connect();
          await leaked.query('begin');
          leaked.release();
          return inbox.claim(pool, message, book, 'leaked');
        }
        const calls: [() => Promise<unknown>, RegExp][] = [
          [() => inbox.claim(pool, message, book, unknown), /"nmae"/],
          [
            () => pgLibrary(pool).transact((tx) => inbox.claim(tx, message, ignore, { name: 'b', ...unknown })),
            /"nmae"/,
          ],
          [() => outbox.send(pool, queue, 1, unknown), /"nmae"/],
          [() => outbox.send(manager, queue, 1), /needs the ORM's transaction/],
          [() => outbox.abort(manager, queue, { dedupId: 'a' }), /needs the ORM's transaction/],
          [() => outbox.signal(manager, queue, { dedupId: 'a' }, 'paid'), /needs the ORM's transaction/],
        ];
        // connection_cases.ts awaits the one warning that a lenient client gives for this.
        if (strict) calls.push([leakAndClaim, /open transaction/]);
        for (const [call, text] of calls) await (strict ? t.throwsAsync(call, refusal(text)) : t.notThrowsAsync(call));
        t.deepEqual(
          [await countRows(pool, 'phxqueue.inbox'), await countRows(pool, 'phxqueue.outbox')],
          strict ? [0, 0] : [2, 4],
        );
        if (strict) t.throws(() => startRelay(t, pool, client, unknown), refusal(/"nmae"/));
      },
    );
  }

  postgresTest('a strict relay reports a connection with an open transaction, and continues', async (t) => {
    const { pool, client } = await setUp(t);
    const leaked = await pool.connect();
    await leaked.query('begin');
    leaked.release();
    const { relay, codes } = startRelay(t, pool, client);
    await assertEventually(t, () => [relay.active, codes], [true, ['invalid_argument']]);
  });
}
