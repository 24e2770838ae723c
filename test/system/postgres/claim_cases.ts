/** The rules of `inbox.claim`, on a client of `pg`. long/orms.test.ts covers the other libraries. */
import type { ExecutionContext } from 'ava';
import type pg from 'pg';
import { type ClaimOptions, inbox, outbox } from '../../../src/ts/postgres.js';
import { Message } from '../../../src/ts/sdk/api/message.js';
import {
  begin,
  countRows,
  installedPool,
  newDatabase,
  openPool,
  postgresTest,
  receiveOne,
  releasedSchema,
  startRelay,
  untilRelayed,
} from '../../postgres/fixture.js';
import { newName, open, range, readyBodies, SETTINGS } from '../../sdk/client/fixture.js';
import { like } from '../../support/like.js';
import { assertEventually } from '../../support/waiting.js';
import { BOOKINGS, COMMIT_CASES, pgLibrary, WORK_CASES } from './claim_table.js';

const SERIALIZABLE = { options: '-c default_transaction_isolation=serializable' };
const ADD_EXPIRED = "insert into phxqueue.inbox select n, 'old', 'default', 'epoch' from generate_series(1, 600) n";
const EXPIRED = "phxqueue.inbox where queue = 'old'";

/** Claims a message in a transaction of its own. */
async function claim(pool: pg.Pool, message: Message<number>, options?: string | ClaimOptions): Promise<boolean> {
  const tx = await pool.connect();
  await tx.query('begin');
  return inbox.claim(tx, message, options).finally(() => tx.query('commit').finally(() => tx.release()));
}

/** Declares the tests. `url` is that of the PhxQueue server. */
export function claimCases(url: string): void {
  async function setUp(t: ExecutionContext) {
    const client = await open(t, url);
    const queue = await client.createQueue<number>(newName(), SETTINGS);
    await queue.send(1);
    return { client, queue, message: await receiveOne(queue) };
  }

  for (const [title, cases, comment] of [
    ['a claim with work books each message once, without the checks of the commit', WORK_CASES, ''],
    ['a claim without work commits only a handled message', COMMIT_CASES, ''],
    ["a claim's commit is checked behind the comments of a tracer", COMMIT_CASES, "/*service='shop'*/ -- a\n"],
  ] as const) {
    postgresTest(title, async (t) => {
      const [pool, client] = [await installedPool(t), await open(t, url)];
      await pool.query(BOOKINGS);
      for (const [name, run] of cases) await t.notThrowsAsync(run({ client, pool, ...pgLibrary(pool, comment) }), name);
    });
  }

  postgresTest('a claim refuses work that it would not run, and both forms share their rows', async (t) => {
    const [pool, { message }] = [await installedPool(t), await setUp(t)];
    const [tx, work] = [await begin(t, pool), () => t.fail()];
    for (const rest of [['a', work], [Promise.resolve()], [function* () {}], [work, { keepMs: 0 }]]) {
      await t.throwsAsync(Reflect.apply(inbox.claim, inbox, [tx, message, ...rest]), { code: 'invalid_argument' });
    }
    t.deepEqual([await inbox.claim(tx, message), await inbox.claim(tx, message, work)], [true, false]);
    t.true(await inbox.claim(tx, message, () => {}, { name: 'a' }));
    t.false(await inbox.claim(tx, message, 'a'));
  });

  postgresTest('a failed claim leaves the next transaction of its connection alone, and prevents an ack', async (t) => {
    const [pool, { message }] = [await installedPool(t), await setUp(t)];
    const tx = await begin(t, pool);
    const work = () => tx.query('rollback; begin; create table other ()');
    await t.throwsAsync(inbox.claim(tx, message, work), { code: 'rolled_back' });
    t.is((await tx.query('commit')).command, 'COMMIT');
    await t.throwsAsync(message.ack(), { code: 'rolled_back' });
  });

  postgresTest('after a nack, as in onDeadLetter, a claim with work commits only if it has a name', async (t) => {
    const [pool, { message }] = [await installedPool(t), await setUp(t)];
    const claim = (name?: string) => pgLibrary(pool).transact((tx) => inbox.claim(tx, message, () => {}, name));
    await message.nack({ dead: true });
    await t.throwsAsync(claim(), { code: 'suspended' });
    await claim('refund');
    t.is(await countRows(pool, 'phxqueue.inbox'), 1);
  });

  postgresTest('a claim rolls back if its work outlasts its step, and does not prevent the ack', async (t) => {
    const [pool, { message }] = [await installedPool(t), await setUp(t)];
    let booking: Promise<unknown> = Promise.resolve();
    const book = () => {
      booking = pgLibrary(pool).transact((tx) => inbox.claim(tx, message, () => timed_out));
      return booking;
    };
    const timed_out: Promise<unknown> = t.throwsAsync(
      async () => await message.step.run('book', book, { timeoutMs: 1 }),
    );
    await timed_out;
    await t.throwsAsync(booking, { code: 'step_timeout' });
    t.is(await countRows(pool, 'phxqueue.inbox'), 0);
    await message.ack();
  });

  postgresTest('each name and each step has its own claim, and a step shares its row with once', async (t) => {
    const [pool, { message }] = [await installedPool(t), await setUp(t)];
    const handle = inbox.once<number, string>(pool, () => 'ran');
    await message.step.run('a"\n', async () => {
      t.deepEqual(
        [await handle(message), await claim(pool, message), await claim(pool, message, 'b')],
        ['ran', false, true],
      );
    });
    t.true(await message.step.run('b', () => claim(pool, message)));
    for (const name of [undefined, 'b', '/b']) {
      t.true(await claim(pool, message, { name, keepMs: 3_600_000 }));
      t.false(await claim(pool, message, name));
    }
    t.is(await countRows(pool, "phxqueue.inbox where expires_at < now() + interval '2 h'"), 3);
  });

  postgresTest('a claim recognises a child that a replay has sent again, and leaves its result to once', async (t) => {
    const [pool, { queue, message }] = [await installedPool(t), await setUp(t)];
    await queue.send(1);
    const replayed = await receiveOne(queue);
    for (const each of [message, replayed])
      Object.assign(Message.leaseOf(each).json, { stable_id: 'f', keep_results: true });
    const handle = inbox.once<number, string>(pool, ({ id }) => id);
    await handle(message);
    t.false(await claim(pool, replayed));
    t.is(await handle(replayed), message.id);
    t.deepEqual([await claim(pool, message, 'a'), await claim(pool, replayed, 'a')], [true, false]);
  });

  postgresTest('a claim refuses what is no transaction, wrong arguments and an unfinished row', async (t) => {
    const [pool, { message }] = [await installedPool(t), await setUp(t)];
    const ended = await begin(t, pool);
    await ended.query('commit');
    for (const tx of [pool, ended, { query: async () => ({ rows: [] }) }]) {
      await t.throwsAsync(inbox.claim(tx, message), { code: 'invalid_argument' });
    }
    await t.throwsAsync(claim(pool, message, { keepMs: 0 }), { code: 'invalid_argument' });
    for (const id of [null, ''])
      await t.throwsAsync(pool.query("select phxqueue.claim('a', 'b', $1)", [id]), { code: '22023' });
    t.true(await claim(pool, message));
    await pool.query(`update phxqueue.inbox set ack = '{"unfinished":true}'`);
    await t.throwsAsync(claim(pool, message), { code: 'partly_committed' });
  });

  postgresTest('a repeated claim writes, so that its commit waits for a synchronous standby', async (t) => {
    const [pool, { message }] = [await installedPool(t), await setUp(t)];
    await claim(pool, message);
    const before = (await pool.query('select xmin from phxqueue.inbox')).rows;
    t.false(await claim(pool, message));
    t.notDeepEqual((await pool.query('select xmin from phxqueue.inbox')).rows, before);
  });

  postgresTest('sendOnAck after a claim is refused for good, unless the claim was in a step', async (t) => {
    const [pool, { queue, message }] = [await installedPool(t), await setUp(t)];
    await message.step.run('book', () => claim(pool, message));
    message.sendOnAck(queue, 2);
    await claim(pool, message);
    t.throws(() => message.sendOnAck(queue, 3), { name: 'NonRetryableError', message: /outbox\.send/ });
  });

  for (const place of ['handler', 'step']) {
    postgresTest(`a step after a claim of the same ${place} does not run, and makes a dead letter`, async (t) => {
      const [pool, { queue, message: first }] = [await installedPool(t), await setUp(t)];
      await first.release();
      const ran: string[] = [];
      async function book(message: Message<number>): Promise<void> {
        await message.step.run('reserve', () => claim(pool, message));
        await message.step.run('price', () => ran.push('price'));
        if (await claim(pool, message)) await message.step.run('mail', () => ran.push('mail'));
      }
      queue.work(place === 'step' ? (message) => message.step.run('book', () => book(message)) : book, {
        onError: () => {},
      });
      await t.throwsAsync(queue.result(first.id), { message: /"mail" cannot follow inbox\.claim/ });
      t.deepEqual(ran, ['price']);
    });
  }

  postgresTest('the claims of parallel steps neither wait for each other nor conflict', async (t) => {
    const [pool, { message }] = [await installedPool(t, undefined, SERIALIZABLE), await setUp(t)];
    const transactions = [await begin(t, pool), await begin(t, pool)];
    for (const [step, tx] of transactions.entries()) {
      const select = "select from phxqueue.claim('a', 'b', $1, step => $2) where claim";
      t.is((await tx.query(select, [message.inboxId, step])).rowCount, 1);
    }
    for (const tx of transactions) await tx.query('commit');
    t.is(await countRows(pool, 'phxqueue.inbox'), 2);
  });

  postgresTest("an application's test may wrap its steps in one transaction", async (t) => {
    const [pool, { message }] = [await installedPool(t), await setUp(t)];
    const tx = await begin(t, pool);
    await tx.query('set local phxqueue.in_test = on');
    const book = async () => [await inbox.claim(tx, message), await inbox.claim(tx, message)];
    t.deepEqual(await message.step.run('wrapped', book), [true, false]);
  });

  postgresTest('a step may leave the transaction of a repeated claim open', async (t) => {
    const [pool, { message }] = [await installedPool(t), await setUp(t)];
    const book = async () => [await claim(pool, message), await inbox.claim(await begin(t, pool), message)];
    t.deepEqual(await message.step.run('book', book), [true, false]);
  });

  postgresTest('a step is not recorded while the transaction of its claim is open', async (t) => {
    const [pool, { queue, message }] = [await installedPool(t), await setUp(t)];
    const tx = await begin(t, pool);
    await t.throwsAsync(async () => await message.step.run('book', () => inbox.claim(tx, message)), {
      message: /transaction inside the step/,
    });
    await tx.query('rollback');
    await message.release();
    const again = await receiveOne(queue);
    await again.step.run('book', async () => {
      const dropped = await pool.connect();
      await dropped.query('begin');
      await inbox.claim(dropped, again).finally(() => dropped.release(true));
      await claim(pool, again);
    });
    t.is(await countRows(pool, 'phxqueue.inbox'), 1);
  });

  postgresTest('a relay that stands by, as beside that of Django, sends the follow-ups of once', async (t) => {
    const [database, { client, message }, target] = [await newDatabase(), await setUp(t), newName()];
    const [pool, old] = [openPool(t, database), openPool(t, database)];
    await outbox.install(pool);
    // The follow-up stays behind, because its queue is missing. The call rejects only if it learns that in time.
    await Promise.allSettled([
      inbox.once<number, void>(old, () => message.sendOnAck(client.queue(target), 7))(message),
    ]);
    await old.end();
    await pool.query(
      `create or replace function phxqueue.hold_lease(relay_id uuid, schema_version integer)
      returns boolean language sql as $$ select false $$`,
    );
    const shipments = await client.createQueue<number>(target, SETTINGS);
    const { relay } = startRelay(t, pool, client);
    await assertEventually(t, () => readyBodies(shipments), [7]);
    t.false(relay.active);
  });

  postgresTest('the commit of a claim fails if a caught error turns it into a rollback', async (t) => {
    const [pool, { message }] = [await installedPool(t), await setUp(t)];
    const tx = await begin(t, pool);
    const fail = () => t.throwsAsync(tx.query('savepoint before; select 1 / 0'));
    const claimAndFail = async () => {
      await tx.query('begin');
      t.deepEqual([await inbox.claim(tx, message), await inbox.claim(tx, message, 'a')], [true, true]);
      await fail();
    };
    await claimAndFail();
    await t.throwsAsync(tx.query('COMMIT;'), { code: 'rolled_back' });
    await claimAndFail();
    await tx.query('rollback');
    await claimAndFail();
    await tx.query('rollback to before');
    t.is((await tx.query('commit')).command, 'COMMIT');
    // A transaction without a claim is left alone.
    await tx.query('begin');
    await fail();
    t.is((await tx.query('commit')).command, 'ROLLBACK');
  });

  postgresTest('HTTP shows the identity of a claim, which a copy from its handler does not inherit', async (t) => {
    const [pool, { client, queue }] = [await installedPool(t), await setUp(t)];
    await outbox.send(pool, queue, 2, { key: 'ü', tenant: 't' });
    startRelay(t, pool, client);
    const message = await receiveOne(queue);
    const sendCopy = () => queue.send(2, { key: 'ü', tenant: 't', headers: message.headers });
    await claim(pool, message);
    await sendCopy();
    await message.ack();
    const copy = await receiveOne(queue);
    t.is(copy.inboxId, copy.id);
    await copy.ack();
    await sendCopy();
    const reply = await fetch(`${url}/v1/queues/${queue.name}/receive`, { method: 'POST', body: '{"wait_ms":10000}' });
    like(t, await reply.json(), { messages: [{ inbox_id: message.inboxId }] });
  });

  postgresTest('claims delete old rows in bounded parts, and then pause', async (t) => {
    const [pool, { message }] = [await installedPool(t), await setUp(t)];
    await pool.query(ADD_EXPIRED);
    for (const left of [100, 0, 600]) {
      await claim(pool, message, String(left));
      t.is(await countRows(pool, EXPIRED), left);
      if (left === 0) await pool.query(ADD_EXPIRED);
    }
  });

  postgresTest('serializable claims do not conflict, while the relay deletes old rows for them', async (t) => {
    const [pool, { client, message }] = [await installedPool(t, undefined, SERIALIZABLE), await setUp(t)];
    await pool.query(ADD_EXPIRED);
    const transactions = await Promise.all(range(3).map(() => begin(t, pool)));
    for (const [at, tx] of transactions.entries()) {
      t.deepEqual([await inbox.claim(tx, message, `${at}`), await inbox.claim(tx, message, `${at}`)], [true, false]);
      t.is((await tx.query("select from pg_locks where pid = pg_backend_pid() and mode = 'SIReadLock'")).rowCount, 0);
    }
    startRelay(t, pool, client);
    await assertEventually(t, () => countRows(pool, EXPIRED), 0);
    for (const tx of transactions) await tx.query('commit');
  });

  for (const release of ['0.3.0', '0.4.0', '0.5.0'] as const) {
    postgresTest(
      `after a migration from ${release}, a claim skips the work of once, and the relay sends its follow-up`,
      async (t) => {
        const [database, { client, message }, target] = [await newDatabase(), await setUp(t), newName()];
        const [admin, old, role] = [openPool(t, database), openPool(t, database), `claimer_${release[2]}`];
        await admin.query(`${releasedSchema(release)}; create role ${role}; grant usage on schema phxqueue to ${role};
        grant select, insert, update, delete on all tables in schema phxqueue to ${role}`);
        const pool = openPool(t, database, { options: `-c role=${role}` });
        // The follow-up stays behind, because its queue is missing.
        await Promise.allSettled([
          inbox.once<number, void>(old, () => message.sendOnAck(client.queue(target), 7))(message),
        ]);
        await old.end();
        await t.throwsAsync(claim(pool, message), { message: /call outbox\.install/ });
        await Promise.all(range(3).map(() => outbox.install(admin)));
        await admin.query(releasedSchema(release));
        t.deepEqual(
          [await claim(pool, message), await claim(pool, message), await claim(pool, message, 'a')],
          [false, false, true],
        );
        const shipments = await client.createQueue<number>(target, SETTINGS);
        startRelay(t, pool, client);
        await untilRelayed(pool);
        await assertEventually(t, () => readyBodies(shipments), [7]);
      },
    );
  }
}
