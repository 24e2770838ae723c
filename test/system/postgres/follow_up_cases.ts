/** The `sendOnAck` messages of `inbox.once`. No test of this file runs a relay. */
import type { ExecutionContext } from 'ava';
import type pg from 'pg';
import type { Message, Queue } from '../../../src/ts/index.js';
import { inbox, outbox } from '../../../src/ts/postgres.js';
import {
  assertNumbers,
  begin,
  countRows,
  installedPool,
  newDatabase,
  openPool,
  postgresTest,
  receiveOne,
  releasedSchema,
} from '../../postgres/fixture.js';
import { problem, proxy } from '../../sdk/client/fake_server.js';
import { gate, newName, open, range, readyBodies, SETTINGS } from '../../sdk/client/fixture.js';
import { like } from '../../support/like.js';
import { assertEventually, TEST_TIMEOUT_MS, until } from '../../support/waiting.js';

function forwardTo(pool: pg.Pool, target: Queue<number>): (message: Message<number>) => Promise<void> {
  return inbox.once(pool, (message: Message<number>) => {
    message.sendOnAck(target, message.body, { key: String(message.body % 7), headers: { note: '\0' } });
  });
}

/** Declares the tests. `url` is that of the PhxQueue server. */
export function followUpCases(url: string): void {
  async function setUp(t: ExecutionContext) {
    const client = await open(t, url);
    const orders = await client.createQueue<number>(newName(), SETTINGS);
    return { client, orders, shipments: await client.createQueue<number>(newName(), { ...SETTINGS, partitions: 2 }) };
  }

  postgresTest('a message that is cancelled or purged during its handler still gets its follow-up', async (t) => {
    const [pool, { orders, shipments }] = [await installedPool(t), await setUp(t)];
    for (const number of [1, 2]) {
      await orders.send(number);
      const message = await receiveOne(orders);
      await (number === 1 ? orders.cancel(message.id) : orders.group().purge());
      await forwardTo(pool, shipments)(message);
    }
    // A handler waits only briefly for its follow-ups.
    await until('all are sent', async () => (await countRows(pool, 'phxqueue.follow_ups where not is_sent')) === 0);
    await assertNumbers(t, shipments, 2);
  });

  postgresTest(
    'the inbox and its follow-ups need only `totalCount` and `connect` of a wrapper of a pool',
    async (t) => {
      const [pool, { orders, shipments }] = [await installedPool(t), await setUp(t)];
      const wrapper = { totalCount: 0, connect: pool.connect.bind(pool) } as pg.Pool;
      await orders.send(1);
      const message = await receiveOne(orders);
      const failing = inbox.once(wrapper, () => Promise.reject(new Error('declined')));
      await t.throwsAsync(failing(message), { message: 'declined' });
      await forwardTo(wrapper, shipments)(message);
      await until('all are sent', async () => (await countRows(pool, 'phxqueue.follow_ups where not is_sent')) === 0);
      await assertNumbers(t, shipments, 1);
    },
  );

  postgresTest("a rollback drops the handler's follow-ups, and keeps those of its caller", async (t) => {
    const [pool, { orders, shipments }] = [await installedPool(t), await setUp(t)];
    await pool.query('create table late (n integer unique initially deferred)');
    await orders.send(1);
    const message = await receiveOne(orders);
    message.sendOnAck(shipments, 1);
    // The first fails in the handler, and the second at the commit.
    for (const text of ['select 1 / 0', 'insert into late values (1), (1)']) {
      const failing = inbox.once(pool, async (_, tx) => {
        message.sendOnAck(shipments, 2);
        await tx.query(text);
      });
      await t.throwsAsync(failing(message));
    }
    await message.ack();
    await assertEventually(t, () => readyBodies(shipments), [1]);
  });

  postgresTest('a rollback drops only its own follow-ups if other code adds some meanwhile', async (t) => {
    const [pool, other, { orders, shipments }] = [await installedPool(t), await installedPool(t), await setUp(t)];
    const adders = ['workflow', 'caller', 'transaction that ends first', 'transaction that ends last'];
    await orders.sendBatch(adders.map((_, body) => ({ body })));
    for (const [number, adder] of adders.entries()) {
      const [message, started, added] = [await receiveOne(orders), gate(), gate()];
      const fail = () =>
        inbox
          .once(pool, async () => {
            if (adder !== 'workflow') message.sendOnAck(shipments, -1);
            started.open();
            await added.opened;
            throw new Error('declined');
          })(message)
          .catch(() => 'caught');
      const failing = adder === 'workflow' ? message.step.run('fail', fail) : fail();
      await started.opened;
      const add = async (): Promise<void> => {
        message.sendOnAck(shipments, number);
        if (adder === 'transaction that ends first') return;
        added.open();
        await failing;
      };
      await (adder.startsWith('transaction') ? inbox.once(other, add)(message) : add());
      added.open();
      await failing;
      await message.ack();
    }
    await assertEventually(t, async () => (await readyBodies(shipments)).sort(), [0, 1, 2, 3]);
  });

  postgresTest('a skipped handler keeps the follow-ups of a transaction that is still open', async (t) => {
    const [pool, other, { orders, shipments }] = [await installedPool(t), await installedPool(t), await setUp(t)];
    await orders.send(1);
    const [message, forward] = [await receiveOne(orders), forwardTo(pool, shipments)];
    await forward(message);
    await inbox.once(other, async () => {
      message.sendOnAck(shipments, 2);
      await forward(message);
    })(message);
    await message.ack();
    await assertEventually(t, async () => (await readyBodies(shipments)).sort(), [1, 2]);
  });

  // Only a commit that has written waits for a synchronous standby, which then has all earlier commits too.
  postgresTest('a repeated delivery and a repeated batch commit a write before they rely on a row', async (t) => {
    const [pool, { orders }] = [await installedPool(t), await setUp(t)];
    await orders.send(1);
    const [message, handle] = [await receiveOne(orders), inbox.once(pool, () => undefined)];
    await pool.query(`select phxqueue.send('a', 'a'), phxqueue.hold_lease(gen_random_uuid());
      insert into phxqueue.follow_ups (message_id, from_queue, group_name, queue, message, expires_at)
      values ('', 'a', '', 'a', '{}', now())`);
    const calls = {
      inbox: () => handle(message),
      sources: () => pool.query("select phxqueue.next_batch(holder, 'a', null, null, 10) from phxqueue.relay"),
      follow_ups: () => pool.query("select phxqueue.next_follow_ups('a', 10)"),
    };
    for (const [table, call] of Object.entries(calls)) {
      const writerAfterCall = async (): Promise<string> => {
        await call();
        return (await pool.query(`select xmin::text from phxqueue.${table}`)).rows[0].xmin;
      };
      t.not(await writerAfterCall(), await writerAfterCall(), table);
    }
  });

  postgresTest('an idle worker sends the follow-ups that a dead one has left, once and in order', async (t) => {
    const [pool, { orders, shipments }] = [await installedPool(t), await setUp(t)];
    // The queue stores the first follow-up, but the worker never learns that.
    const losing = await proxy(t, url, async ({ path }, forward) => {
      const reply = await forward();
      return path.endsWith(`${shipments.name}/messages`) ? problem(409, 'conflict') : reply;
    });
    const dying = await open(t, losing.url);
    for (const number of [1, 8, 15]) {
      await orders.send(number);
      const message = await receiveOne(dying.queue(orders.name));
      await forwardTo(pool, dying.queue(shipments.name))(message);
      await orders.cancel(message.id);
    }
    await dying.close();
    orders.work(forwardTo(pool, shipments));
    await assertEventually(t, () => readyBodies(shipments), [1, 8, 15]);
  });

  postgresTest('the search for unsent follow-ups lets an idle pool close its connections', async (t) => {
    const [pool, { orders, shipments }] = [await installedPool(t), await setUp(t)];
    await orders.work(forwardTo(pool, shipments)).close();
    await assertEventually(t, () => pool.totalCount, 0);
  });

  postgresTest('several workers send each follow-up once, in the order of its key, under one source', async (t) => {
    const [pool, { orders, shipments }] = [await installedPool(t), await setUp(t)];
    for (const client of [await open(t, url), await open(t, url)]) {
      client.queue<number>(orders.name).work(forwardTo(pool, client.queue(shipments.name)), { concurrency: 3 });
    }
    await orders.sendBatch(range(70).map((at) => ({ body: at + 1, key: String((at + 1) % 7) })));
    await until('all are sent', async () => (await countRows(pool, 'phxqueue.follow_ups where is_sent')) === 70);
    await assertNumbers(t, shipments, 70);
    const sources = await shipments.sources();
    t.is(sources.length, 1);
    await t.throwsAsync(shipments.source(sources[0]?.id ?? '').delete(), { message: /force/ });
  });

  postgresTest('a child that a replay sends again restores the lost follow-ups of the first one', async (t) => {
    const [pool, { client, orders, shipments }] = [await installedPool(t), await setUp(t)];
    const parents = await client.createQueue<number>(newName(), { ...SETTINGS, historyMs: 3_600_000 });
    const handler = forwardTo(pool, shipments);
    const deliver = async (): Promise<void> => {
      await handler(await receiveOne(orders));
      await until('all are sent', async () => (await countRows(pool, 'phxqueue.follow_ups where not is_sent')) === 0);
    };
    parents.work(({ step }) => step.spawn('orders', orders, [{ body: 1 }]));
    await parents.result((await parents.send(1)).id, { timeoutMs: TEST_TIMEOUT_MS });
    await deliver();
    await shipments.delete();
    await client.createQueue(shipments.name);
    await parents.group().replay(0);
    await deliver();
    t.deepEqual(await readyBodies(shipments), [1]);
  });

  postgresTest('a repeated delivery sends its follow-ups again only if their queue has lost them', async (t) => {
    const [pool, { client, orders, shipments }] = [await installedPool(t), await setUp(t)];
    const handler = forwardTo(pool, shipments);
    const deliver = async (message: Message<number>, bodies: number[]): Promise<void> => {
      await handler(message);
      await until('all are sent', async () => (await countRows(pool, 'phxqueue.follow_ups where not is_sent')) === 0);
      t.deepEqual(await readyBodies(shipments), bodies);
    };
    await orders.sendBatch([{ body: 1 }, { body: 8 }]);
    const [first, second] = [await receiveOne(orders), await receiveOne(orders)];
    await deliver(first, [1]);
    await deliver(first, [1]);
    await shipments.delete();
    await client.createQueue(shipments.name);
    await deliver(second, [8]);
    await deliver(first, [8, 1]);
    await deliver(first, [8, 1]);
  });

  postgresTest(
    'lost follow-ups are sent again before new ones, around the number of one that was set aside',
    async (t) => {
      const [pool, { client, orders }] = [await installedPool(t), await setUp(t)];
      const small = await client.createQueue<string>(newName(), { maxBytes: 100_000 });
      const forward = async (...bodies: string[]): Promise<void> => {
        await orders.send(1);
        await inbox.once(pool, (message) => {
          for (const body of bodies) message.sendOnAck(small, body);
        })(await receiveOne(orders));
        await until('all are sent', async () => (await countRows(pool, 'phxqueue.follow_ups where not is_sent')) === 0);
      };
      await forward('a', 'b'.repeat(200_000), 'c');
      await forward('d');
      // This is what a restore to before the first row leaves.
      await small.group().purge();
      const [{ id = '' } = {}] = await small.sources();
      await small.source(id).delete({ force: true });
      await forward('e');
      t.deepEqual(await readyBodies(small), ['a', 'c', 'd', 'e']);
      const { rows } = await pool.query('select max(sequence)::float8 as last from phxqueue.follow_ups');
      like(t, await small.sources(), [{ id, storedThrough: rows[0].last }]);
      await small.group().purge();
      await pool.query('update phxqueue.follow_ups set is_sent = false');
      await forward('f');
      t.deepEqual(await readyBodies(small), ['f']);
    },
  );

  postgresTest('follow-ups get new numbers after the database has gone back', async (t) => {
    const [pool, { orders, shipments }] = [await installedPool(t), await setUp(t)];
    for (const number of [1, 2, 3]) {
      await orders.send(number);
      await forwardTo(pool, shipments)(await receiveOne(orders));
      await until('all are sent', async () => (await countRows(pool, 'phxqueue.follow_ups where not is_sent')) === 0);
      await pool.query('delete from phxqueue.follow_ups where id > 1');
    }
    await assertNumbers(t, shipments, 3);
  });

  postgresTest('a follow-up that its queue always refuses is set aside, and later ones are sent', async (t) => {
    const [pool, { client, orders }] = [await installedPool(t), await setUp(t)];
    const small = await client.createQueue<string>(newName(), { maxBytes: 100_000 });
    await orders.send(1);
    await inbox.once(pool, (message) => {
      for (const body of ['a', 'b'.repeat(200_000), 'c']) message.sendOnAck(small, body);
    })(await receiveOne(orders));
    await assertEventually(t, () => readyBodies(small), ['a', 'c']);
    like(t, await outbox.failed(pool), [{ queue: small.name, code: 'message_too_large' }]);
    // A relay could take it to another cluster, so it returns to the workers.
    await small.update({ maxBytes: 1_000_000 });
    t.is(await outbox.retry(pool, small.name), 1);
    t.is(await countRows(pool, 'phxqueue.outbox'), 0);
    (await open(t, url)).queue<number>(orders.name).work(inbox.once(pool, () => undefined));
    await assertEventually(t, async () => (await readyBodies(small)).length, 3);
  });

  postgresTest('expired follow-ups are deleted, and their source with the last of them', async (t) => {
    const [pool, { orders, shipments }] = [await installedPool(t), await setUp(t)];
    await orders.sendBatch([{ body: 1 }, { body: 2 }, { body: 3 }]);
    for (const _ of range(3)) await forwardTo(pool, shipments)(await receiveOne(orders));
    await until('all are sent', async () => (await countRows(pool, 'phxqueue.follow_ups where is_sent')) === 3);
    for (const [left, id] of [
      [2, 1],
      [1, 3],
      [0, 2],
    ]) {
      t.is((await shipments.sources()).length, 1);
      await pool.query("update phxqueue.follow_ups set expires_at = 'epoch' where id = $1", [id]);
      (await open(t, url)).queue<number>(orders.name).work(forwardTo(pool, shipments));
      await assertEventually(t, () => countRows(pool, 'phxqueue.follow_ups'), left);
    }
    await assertEventually(t, () => shipments.sources(), []);
  });

  postgresTest(
    "the ack carries the follow-ups until the schema of 0.3.0 is migrated, which keeps a role's rights",
    async (t) => {
      const [database, { orders, shipments }] = [await newDatabase(), await setUp(t)];
      const [owner, pool] = [openPool(t, database), openPool(t, database, { options: '-c role=worker' })];
      await owner.query(releasedSchema('0.3.0'));
      await owner.query(`create role worker; grant usage on schema phxqueue to worker;
      grant select, insert, update, delete on all tables in schema phxqueue to worker`);
      await orders.sendBatch([{ body: 1 }, { body: 8 }]);
      const [first, second] = [await receiveOne(orders), await receiveOne(orders)];
      await forwardTo(pool, shipments)(first);
      await outbox.install(owner);
      await forwardTo(pool, shipments)(first);
      await first.ack();
      await assertEventually(t, () => readyBodies(shipments), [1]);
      await orders.cancel(second.id);
      await forwardTo(pool, shipments)(second);
      await assertEventually(t, () => readyBodies(shipments), [1, 8]);
    },
  );

  postgresTest('a worker sees the numbers that it has waited for, at any default isolation level', async (t) => {
    const [database, { orders, shipments }] = [await newDatabase(), await setUp(t)];
    const [pool, dying] = [await installedPool(t, database), await open(t, url)];
    const isSent = async () => (await countRows(pool, 'phxqueue.follow_ups where not is_sent')) === 0;
    await orders.send(1);
    await forwardTo(pool, dying.queue(shipments.name))(await receiveOne(dying.queue(orders.name)));
    await until('the source exists', isSent);
    await dying.close();
    await orders.group().purge();
    const insert = `insert into phxqueue.follow_ups (message_id, from_queue, group_name, queue, message, expires_at)
      select '', $1, '', $2, '{"body":"2"}', 'infinity' from generate_series(1, $3)`;
    // A whole batch commits late, while a worker numbers a later row and then dies.
    const [late, numbering] = [await begin(t, pool), await begin(t, pool)];
    await late.query(insert, [orders.name, shipments.name, 1_000]);
    await pool.query(insert, [orders.name, shipments.name, 1]);
    await numbering.query('select phxqueue.next_follow_ups($1, 1)', [shipments.name]);
    await late.query('commit');
    const strict = openPool(t, database, { options: '-c default_transaction_isolation=repeatable\\ read' });
    orders.work(forwardTo(strict, shipments));
    const waiting = "pg_stat_activity where datname = current_database() and wait_event = 'advisory'";
    await until('the worker waits', async () => (await countRows(pool, waiting)) > 0);
    await numbering.query('commit');
    await until('all are sent', isSent);
    t.is((await readyBodies(shipments)).length, 1_002);
  });
}
