/** `inbox.once`. */
import { randomUUID } from 'node:crypto';
import type { ExecutionContext } from 'ava';
import pg from 'pg';
import { type Message, NonRetryableError } from '../../../src/ts/index.js';
import { type InboxHandler, inbox } from '../../../src/ts/postgres.js';
import { countRows, installedPool, postgresTest, receiveOne } from '../../postgres/fixture.js';
import { gate, newName, open, readyBodies, SETTINGS } from '../../sdk/client/fixture.js';
import { like } from '../../support/like.js';
import { assertEventually, TEST_TIMEOUT_MS, until } from '../../support/waiting.js';

async function book({ body, group }: Message<number>, tx: pg.PoolClient): Promise<void> {
  await tx.query('insert into bookings values ($1, $2)', [body, group]);
}

/** Declares the tests. `url` is that of the PhxQueue server. */
export function inboxCases(url: string): void {
  // A process gets each warning once, from whichever test comes first.
  const warnings: string[] = [];
  process.on('warning', ({ message }) => warnings.push(message));

  async function setUp(t: ExecutionContext, groups = ['default']) {
    const [pool, client] = [await installedPool(t), await open(t, url)];
    await pool.query('create table bookings (number integer, group_name text)');
    const queue = await client.createQueue<number>(newName(), { groups, maxAttempts: 20, ...SETTINGS });
    return { pool, client, queue };
  }

  postgresTest('the inbox commits once per message and group, also when two deliveries overlap', async (t) => {
    const { pool, queue } = await setUp(t, ['billing', 'shipping']);
    await queue.update({ keepResults: true });
    await queue.send(1);
    const [started, finish] = [gate(), gate()];
    const handler = inbox.once(pool, async (message: Message<number>, tx) => {
      await book(message, tx);
      started.open();
      await finish.opened;
      return { attempt: message.attempt };
    });
    const [first] = await queue.receive({ group: 'billing', leaseMs: 1 });
    const calls = [handler(first as Message<number>)];
    await started.opened;
    calls.push(handler(await receiveOne(queue, 'billing')));
    const waiting = "pg_stat_activity where datname = current_database() and wait_event = 'transactionid'";
    await until('the second delivery waits', async () => (await countRows(pool, waiting)) === 1);
    finish.open();
    t.deepEqual(await Promise.all(calls), [{ attempt: 1 }, { attempt: 1 }]);
    await handler(await receiveOne(queue, 'shipping'));
    const { rows } = await pool.query('select group_name from bookings order by 1');
    t.deepEqual(rows, [{ group_name: 'billing' }, { group_name: 'shipping' }]);
  });

  postgresTest(
    'a worker that dies between its commit and its ack loses neither follow-ups nor its result',
    async (t) => {
      const { pool, client, queue } = await setUp(t);
      const emails = await client.createQueue<string>(newName());
      await queue.update({ keepResults: true });
      const handler = inbox.once(pool, async (message: Message<number>, tx) => {
        await book(message, tx);
        message.sendOnAck(emails, `attempt ${message.attempt}`);
        return { attempt: message.attempt };
      });
      const { id } = await queue.send(1);
      const [lost] = await queue.receive({ leaseMs: 1 });
      await handler(lost as Message<number>);
      queue.work(handler);
      t.deepEqual(await queue.result(id, { timeoutMs: TEST_TIMEOUT_MS }), { attempt: 1 });
      await assertEventually(t, () => readyBodies(emails), ['attempt 1']);
      t.is(await countRows(pool, 'bookings'), 1);
    },
  );

  postgresTest('each step commits once and keeps its value, and a transaction cannot wait', async (t) => {
    const { pool, client, queue } = await setUp(t);
    const emails = await client.createQueue<number[]>(newName());
    const waiting = inbox.once(pool, (message: Message<number>) => message.step.sleep('inside', 1));
    const booking = inbox.once(pool, (message: Message<number>, tx) => book(message, tx).then(() => 7));
    await queue.send(1);
    const first = await receiveOne(queue);
    await t.throwsAsync(waiting(first), { message: /cannot wait inside inbox.once/ });
    const stepping = inbox.once(pool, (message: Message<number>, tx) =>
      message.step.run('in', () => book(message, tx)),
    );
    await t.throwsAsync(stepping(first), { message: /call inbox.once inside the step/ });
    await first.step.sleep('outside', 0).catch((error) => t.is(error.code, 'suspended'));
    await first.release();
    let has_crashed = false;
    queue.work(async (message) => {
      message.sendOnAck(emails, []);
      const charged = await message.step.run('charge', async () => {
        const value = await booking(message);
        if (has_crashed) return value;
        has_crashed = true;
        throw new Error('a crash after the commit');
      });
      const refunded = await message.step.run('refund', () => booking(message));
      await message.step.sleep('pause', 1);
      message.sendOnAck(emails, [charged, refunded]);
    });
    await assertEventually(t, () => readyBodies(emails), [[], [7, 7]]);
    t.is(await countRows(pool, 'bookings'), 2);
  });

  postgresTest('no step follows a transaction outside a step, whose value a later run would lack', async (t) => {
    const { pool, queue } = await setUp(t);
    const booking = inbox.once(pool, book);
    await queue.send(1);
    for (const attempt of ['commits', 'is skipped']) {
      const message = await receiveOne(queue);
      await booking(message);
      await t.throwsAsync(message.step.waitFor('go'), { message: /call inbox.once inside step.run/ }, attempt);
      await message.release();
    }
  });

  postgresTest('without steps, the inbox reads no result, and skips a second handler with a warning', async (t) => {
    const { pool, queue } = await setUp(t);
    await queue.send(1);
    const message = await receiveOne(queue);
    const secret = { toJSON: () => t.fail('the result was encoded') };
    // A logger may read every getter.
    void message.step;
    t.is(await inbox.once(pool, () => secret)(message), secret);
    t.is(await inbox.once(pool, book)(message), undefined);
    t.deepEqual((await pool.query('select ack from phxqueue.inbox')).rows, [{ ack: null }]);
    await until('the warning is emitted', () => warnings.some((line) => line.includes('skipped a second handler')));
  });

  postgresTest('one step may commit to two databases', async (t) => {
    const [{ pool, queue }, other] = [await setUp(t), await installedPool(t)];
    await queue.send(1);
    const message = await receiveOne(queue);
    const both = () => Promise.all([inbox.once(pool, () => 1)(message), inbox.once(other, () => 2)(message)]);
    t.deepEqual(await message.step.run('both', both), [1, 2]);
  });

  postgresTest('a workflow neither skips a second transaction nor loses a value silently', async (t) => {
    const { pool, queue } = await setUp(t);
    await queue.send(1);
    const message = await receiveOne(queue);
    const booking = (value?: unknown) => inbox.once(pool, (_, tx) => book(message, tx).then(() => value))(message);
    await t.throwsAsync(
      message.step.run('large', () => booking('x'.repeat(1_100_000))),
      { code: 'workflow_limit' },
    );
    t.is(await countRows(pool, 'bookings'), 0);
    const twice = () => booking().then(booking);
    await t.throwsAsync(message.step.run('both', twice), { message: /a step of its own/ });
    await t.throwsAsync(twice, { message: /a step of its own/ });
  });

  postgresTest('a handler that fails in any way commits nothing, and is called again', async (t) => {
    const { pool, queue } = await setUp(t);
    const [late_write, errors] = [gate<() => Promise<void>>(), [] as unknown[]];
    const failures: InboxHandler<number>[] = [
      (message, tx) => {
        late_write.open(() => book(message, tx));
        throw Object.assign(new Error('declined'), { code: 'declined' });
      },
      (_, tx) => tx.query('select 1 / 0').then(String, () => undefined),
      (_, tx) => tx.query('select pg_terminate_backend(pg_backend_pid())'),
      (message) => message.ack(),
      (message) => message.nack(),
      (message) => void message.release(),
      (message) => message.postpone(1),
    ];
    const handler = inbox.once(pool, async (message: Message<number>, tx) => {
      await book(message, tx);
      await failures.shift()?.(message, tx);
    });
    queue.work(handler, { onError: (error) => errors.push((error as { code: string }).code) });
    await queue.send(1);
    await until('the message is booked', async () => (await countRows(pool, 'phxqueue.inbox')) === 1);
    await t.throwsAsync(await late_write.opened);
    t.deepEqual(errors, ['declined', 'rolled_back', '57P01', 'invalid_argument']);
    t.is(failures.length, 0);
    t.is(await countRows(pool, 'bookings'), 1);
  });

  postgresTest('a message is not acknowledged if a handler of release 0.4.0 has committed a part of it', async (t) => {
    const { pool, queue } = await setUp(t);
    const { id } = await queue.send(1);
    const insert = `insert into phxqueue.inbox values ($1, $2, 'default', 'infinity', '{"unfinished":true}')`;
    await pool.query(insert, [id, queue.name]);
    await t.throwsAsync(inbox.once(pool, book)(await receiveOne(queue)), { code: 'partly_committed' });
  });

  postgresTest('a handler that returns after a request to abort commits, unless its lease is lost too', async (t) => {
    const { pool, queue } = await setUp(t);
    const handle = inbox.once(pool, async (message: Message<number>, tx) => {
      await fetch(`${url}/v1/queues/${queue.name}/messages/${message.id}/abort`, { method: 'POST', body: '{}' });
      await until('the signal has fired', () => message.signal.aborted);
      like(t, message.signal.reason, { code: 'abort_requested' });
      await book(message, tx);
      if (message.body === 1) return;
      await queue.cancel(message.id);
      await message.extend().catch(() => undefined);
      await gate().opened;
    });
    const codes: unknown[] = [];
    const noteError = (error: { code: unknown }): number => codes.push(error.code);
    queue.work((message) => handle(message).catch(noteError), { concurrency: 1, onError() {} });
    await queue.result((await queue.send(1)).id);
    await queue.send(2);
    await assertEventually(t, () => codes, ['lease_lost']);
    t.deepEqual((await pool.query('select number from bookings')).rows, [{ number: 1 }]);
  });

  postgresTest('a handler that hangs beyond its time loses its transaction', async (t) => {
    const { pool, queue } = await setUp(t);
    const started = gate();
    const hang = inbox.once(pool, async (message: Message<number>, tx) => {
      await book(message, tx);
      started.open();
      await gate().opened;
    });
    const worker = queue.work(hang);
    await queue.send(1);
    await started.opened;
    await worker.close({ timeoutMs: 0 });
    await inbox.once(pool, book)(await receiveOne(queue));
    t.is(await countRows(pool, 'bookings'), 1);
  });

  postgresTest(
    'the inbox knows a repeated outbox row by its header, but not another body with that header',
    async (t) => {
      const { pool, queue } = await setUp(t);
      const handler = inbox.once(pool, book);
      for (const body of [1, 1, 2]) {
        await queue.send(body, { headers: { 'outbox-id': 'a' } });
        await handler(await receiveOne(queue));
      }
      t.deepEqual((await pool.query('select number from bookings order by 1')).rows, [{ number: 1 }, { number: 2 }]);
    },
  );

  postgresTest('a message that a handler sends on with copied headers is no repetition', async (t) => {
    const { pool, client, queue } = await setUp(t);
    const other = await client.createQueue<number>(newName(), SETTINGS);
    const headers = { 'outbox-id': randomUUID(), shop: 'a' };
    await queue.send(1, { headers });
    await inbox.once<number, void>(pool, async (message) => {
      const copy = { headers: { ...message.headers } };
      await Promise.all([queue.send(1, copy), queue.sendBatch([{ body: 1, ...copy }]), other.send(1, copy)]);
      message.sendOnAck(other, 1, copy);
    })(await receiveOne(queue));
    const received = [];
    for (const from of [queue, queue, other, other]) received.push({ ...(await receiveOne(from)).headers });
    t.deepEqual(received, [{ shop: 'a' }, { shop: 'a' }, headers, { shop: 'a' }]);
  });

  postgresTest('a handler can raise the durability of the commit, but cannot lower it', async (t) => {
    const { pool, queue } = await setUp(t);
    // A deferred trigger sees the setting with which the transaction commits.
    await pool.query(`create table commits (setting text);
      create function note() returns trigger language plpgsql as
        $$ begin insert into commits values (current_setting('synchronous_commit')); return null; end $$;
      create constraint trigger note after insert on bookings initially deferred for each row execute function note()`);
    for (const setting of ['off', 'local', 'remote_apply']) {
      await queue.send(1);
      await inbox.once<number, void>(pool, async (message, tx) => {
        await tx.query(`begin; set local synchronous_commit = ${setting}; commit`);
        await book(message, tx);
      })(await receiveOne(queue));
    }
    const { rows } = await pool.query('select setting from commits order by 1');
    t.deepEqual(rows, [{ setting: 'on' }, { setting: 'on' }, { setting: 'remote_apply' }]);
  });

  postgresTest('a follow-up that is due too late fails the attempt before its commit', async (t) => {
    const { pool, queue } = await setUp(t);
    await queue.send(1);
    const remind = inbox.once<number, void>(pool, async (message, tx) => {
      await book(message, tx);
      message.sendOnAck(queue, 2, { deliverAt: Date.now() + 400 * 86_400_000 });
    });
    await t.throwsAsync(remind(await receiveOne(queue)), { message: /366 days/ });
    t.is(await countRows(pool, 'bookings'), 0);
  });

  postgresTest('the inbox gives its pool one listener for the loss of idle connections', async (t) => {
    const pool = new pg.Pool();
    inbox.once(pool, book);
    inbox.once(pool, book);
    t.is(pool.listenerCount('error'), 1);
  });

  postgresTest('the inbox accepts a wrapper of a pool that has no events', async (t) => {
    const { pool, queue } = await setUp(t);
    const { totalCount, options } = pool;
    const wrapper = { totalCount, options, connect: pool.connect.bind(pool), query: pool.query.bind(pool) };
    await queue.send(1);
    await inbox.once(wrapper as pg.Pool, book)(await receiveOne(queue));
    t.is(await countRows(pool, 'bookings'), 1);
  });

  postgresTest('the inbox removes the rows whose time has passed, and no others', async (t) => {
    const { pool, queue } = await setUp(t);
    await queue.sendBatch([{ body: 1 }, { body: 2 }, { body: 3 }]);
    await inbox.once(pool, book)(await receiveOne(queue));
    await inbox.once(pool, book, { keepMs: 1 })(await receiveOne(queue));
    const expired = 'phxqueue.inbox where expires_at < now()';
    await until('a row has expired', async () => (await countRows(pool, expired)) === 1);
    await inbox.once(pool, book)(await receiveOne(queue));
    t.deepEqual([await countRows(pool, expired), await countRows(pool, 'phxqueue.inbox')], [0, 2]);
    t.throws(() => inbox.once(new pg.Client() as never, book), { message: /needs a pg\.Pool/ });
    await t.throwsAsync(inbox.once(pool, book)({} as never), { code: 'invalid_argument', message: /same package/ });
    t.throws(() => inbox.once(pool, undefined as never), { message: /must be the handler/ });
  });

  postgresTest('a handler may switch to a role without rights on the inbox, and commits as that role', async (t) => {
    const { pool, client, queue } = await setUp(t);
    const emails = await client.createQueue<number>(newName());
    await pool.query(`create role tenant; grant all on bookings to tenant;
      create function check_role() returns trigger language plpgsql as $$
        begin assert current_user = 'tenant'; return null; end $$;
      create constraint trigger late after insert on bookings initially deferred
        for each row execute function check_role()`);
    await queue.send(1);
    await inbox.once(pool, async (message: Message<number>, tx) => {
      await tx.query('set local role tenant');
      await book(message, tx);
      message.sendOnAck(emails, 2);
    })(await receiveOne(queue));
    t.is(await countRows(pool, 'bookings'), 1);
    await assertEventually(t, () => readyBodies(emails), [2]);
  });

  postgresTest("a handler may switch the session's user, and commits as that user", async (t) => {
    const { pool, queue } = await setUp(t);
    await pool.query(`create role visitor; grant all on bookings to visitor;
      create function check_user() returns trigger language plpgsql as $$
        begin assert session_user = 'visitor' and current_user = 'visitor'; return null; end $$;
      create constraint trigger late after insert on bookings initially deferred
        for each row execute function check_user()`);
    await queue.send(1);
    await inbox.once(pool, async (message: Message<number>, tx) => {
      await tx.query('set local session authorization visitor');
      await book(message, tx);
    })(await receiveOne(queue));
    t.is(await countRows(pool, 'bookings'), 1);
  });

  postgresTest('a handler may make its transaction read-only, and commits once and as its own role', async (t) => {
    const pool = await installedPool(t, undefined, { max: 1 });
    const queue = await (await open(t, url)).createQueue<number>(newName(), SETTINGS);
    await pool.query(`create table bookings (number integer, group_name text);
      create role reader; grant all on bookings to reader;
      create function check_role() returns trigger language plpgsql as $$
        begin assert current_user = 'reader'; return null; end $$;
      create constraint trigger late after insert on bookings initially deferred
        for each row execute function check_role()`);
    await queue.send(1);
    const message = await receiveOne(queue);
    const handle = inbox.once(pool, async (each: Message<number>, tx) => {
      await tx.query('set role reader');
      await book(each, tx);
      await tx.query('set transaction read only');
    });
    await handle(message);
    await pool.query('reset role');
    await handle(message);
    t.is(await countRows(pool, 'bookings'), 1);
  });

  postgresTest('a read-only handler leaves no row if its value or its follow-up is refused', async (t) => {
    const [pool, client] = [await installedPool(t), await open(t, url)];
    const queue = await client.createQueue<number>(newName(), SETTINGS);
    const validate = async () => ({ issues: [{ message: 'not today' }] });
    const refusing = client.queue(queue.name, { schema: { '~standard': { validate } } });
    const handle = inbox.once(pool, async (message: Message<number>, tx) => {
      await tx.query('set transaction read only');
      return message.body === 1 ? 'x'.repeat(1_100_000) : message.sendOnAck(refusing, 0);
    });
    await queue.sendBatch([{ body: 1 }, { body: 2 }]);
    const [first, second] = [await receiveOne(queue), await receiveOne(queue)];
    await t.throwsAsync(
      first.step.run('read', () => handle(first)),
      { message: /inbox.once in a step/ },
    );
    await t.throwsAsync(handle(second), { message: /not today/ });
    t.is(await countRows(pool, 'phxqueue.inbox'), 0);
  });

  postgresTest('a handler cannot return its open transaction to the pool', async (t) => {
    const { pool, queue } = await setUp(t);
    await queue.send(1);
    const message = await receiveOne(queue);
    const releasing: InboxHandler<number> = (each, tx) => book(each, tx).finally(() => tx.release());
    const failing = inbox.once(pool, async (each: Message<number>, tx) => {
      await releasing(each, tx);
      throw new Error('declined');
    });
    await t.throwsAsync(failing(message), { message: 'declined' });
    t.is(await countRows(pool, 'bookings'), 0);
    await inbox.once(pool, releasing)(message);
    t.is(await countRows(pool, 'bookings'), 1);
  });

  postgresTest('a run that only collects undos leaves no transaction open around a step', async (t) => {
    const { pool, queue } = await setUp(t);
    await queue.update({ stableKeys: true });
    const { id } = await queue.send(1);
    const status = async () => (await queue.get(id)).groups[0];
    const entered = gate();
    const stepping = inbox.once(pool, (message: Message<number>) => {
      entered.open();
      return message.step.run('mail', () => t.fail());
    });
    let runs = 0;
    queue.work(async (message) => {
      await message.step.run('charge', () => 1, { undo: () => entered.opened });
      await (++runs === 1 ? message.step.waitFor('packed') : stepping(message));
    });
    await until('the order waits', async () => (await status())?.waitingStep === 'packed');
    await queue.abort(id);
    await until('the order is aborted', async () => (await status())?.outcome === 'aborted');
    await until('the connection is free', () => pool.idleCount === pool.totalCount);
    t.is(runs, 2);
  });

  postgresTest(
    'a step gets a new row after continueAsNew, and its first one is the row of release 0.4.0',
    async (t) => {
      const { pool, queue } = await setUp(t);
      const { id } = await queue.send(1);
      queue.work(async (message) => {
        await message.step.run('bill', () => inbox.once(pool, book)(message));
        if (message.step.carried === undefined) await message.step.continueAsNew(1);
      });
      await queue.result(id, { timeoutMs: TEST_TIMEOUT_MS });
      const { rows } = await pool.query('select message_id from phxqueue.inbox order by length(message_id)');
      t.deepEqual(rows, [{ message_id: `${id}/bill` }, { message_id: `${id}/bill\n1` }]);
    },
  );

  postgresTest('a replay repeats no write of a child, or of a step that a redrive has repeated', async (t) => {
    const { pool, queue, client } = await setUp(t);
    const children = await client.createQueue<number>(newName(), SETTINGS);
    await queue.update({ historyMs: 3_600_000 });
    const { id } = await queue.send(1);
    let ends = 0;
    children.work(inbox.once(pool, book));
    queue.work(async (message) => {
      await message.step.invoke('pay', children, 2);
      await message.step.run('bill', () => inbox.once(pool, book)(message));
      if (++ends === 1) throw new NonRetryableError('wrong bill');
    });
    const result = () => queue.result(id, { timeoutMs: TEST_TIMEOUT_MS });
    await t.throwsAsync(result(), { message: /wrong bill/ });
    // The database has lost the first bill.
    await pool.query('delete from phxqueue.inbox where message_id = $1', [`${id}/bill`]);
    await queue.redriveDeadLetters({ ids: [id] }, { fromStep: 'bill' });
    await result();
    t.is(await countRows(pool, 'bookings'), 3);
    await queue.group().replay(0);
    await until('the replay has ended', () => ends >= 3);
    t.is(await countRows(pool, 'bookings'), 3);
  });

  postgresTest('an outbox row that is sent again repeats no write of its children', async (t) => {
    const { pool, queue, client } = await setUp(t);
    const [other, children] = [
      await client.createQueue<number>(newName(), SETTINGS),
      await client.createQueue<number>(newName(), SETTINGS),
    ];
    children.work(inbox.once(pool, book));
    for (const each of [queue, other]) each.work(({ step }) => step.invoke('pay', children, 2));
    const headers = { 'outbox-id': randomUUID() };
    const counts: number[] = [];
    for (const [target, body, options] of [
      [queue, 1, { headers }],
      [queue, 1, { headers }],
      [queue, 2, { headers }],
      [queue, 1, { headers, key: 'a' }],
      [queue, 1, { headers, tenant: 'a' }],
      [queue, 1, { headers: { 'outbox-id': randomUUID() } }],
      [other, 1, { headers }],
      [queue, 1, { headers: { 'outbox-id': '7' } }],
      [queue, 1, { headers: { 'outbox-id': '7' } }],
    ] as const) {
      const [sent] = await target.source(`outbox-${randomUUID()}`).send([{ body, ...options }], { firstSequence: 1 });
      await target.result(sent && 'id' in sent ? String(sent.id) : '', { timeoutMs: TEST_TIMEOUT_MS });
      counts.push(await countRows(pool, 'bookings'));
    }
    t.deepEqual(counts, [1, 1, 2, 3, 4, 5, 6, 7, 8]);
  });

  postgresTest('the dead letters of one outbox row in two groups have children of their own', async (t) => {
    const { pool, client, queue: children } = await setUp(t);
    const dead = await client.createQueue<number>(newName(), SETTINGS);
    const groups = ['billing', 'shipping'];
    const queue = await client.createQueue<number>(newName(), { groups, deadLetterQueue: dead.name, ...SETTINGS });
    await queue.send(1, { headers: { 'outbox-id': randomUUID() } });
    for (const group of groups) await (await receiveOne(queue, group)).nack({ dead: true });
    children.work(inbox.once(pool, book));
    let ended = 0;
    dead.work(({ step }) => step.invoke('refund', children, 2).then(() => ++ended));
    await assertEventually(t, () => ended, 2);
    t.is(await countRows(pool, 'bookings'), 2);
  });

  postgresTest('a workflow that a step sends again with copied headers has children of its own', async (t) => {
    const { pool, client, queue } = await setUp(t);
    const children = await client.createQueue<number>(newName(), SETTINGS);
    children.work(inbox.once(pool, book));
    const headers = { 'outbox-id': randomUUID() };
    const { id } = await queue.send(1, { headers });
    let ended = 0;
    queue.work(async (message) => {
      await message.step.invoke('pay', children, 2);
      if (message.id === id) await message.step.run('again', () => queue.send(1, { headers: message.headers }));
      ended += 1;
    });
    await assertEventually(t, () => ended, 2);
    t.is(await countRows(pool, 'bookings'), 2);
    await queue.send(1, { headers });
    await assertEventually(t, () => ended, 3);
    t.is(await countRows(pool, 'bookings'), 3, 'so has a copy that is sent after the step');
  });

  postgresTest("a step's time limit rolls its transaction back, so that the retry can commit", async (t) => {
    const { pool, queue } = await setUp(t);
    const { id } = await queue.send(1);
    let calls = 0;
    const hangOnce = inbox.once(pool, async (message: Message<number>, tx) => {
      await book(message, tx);
      if (++calls === 1) await gate().opened;
    });
    const options = { timeoutMs: 500, retry: { maxAttempts: 100, backoffMaxMs: 1 } };
    queue.work((message) => message.step.run('bill', () => hangOnce(message), options));
    await queue.result(id, { timeoutMs: TEST_TIMEOUT_MS });
    t.is(await countRows(pool, 'bookings'), 1);
  });

  postgresTest('a step whose name has the character NUL gets a row of its own', async (t) => {
    const { pool, queue } = await setUp(t);
    await queue.send(1);
    const message = await receiveOne(queue);
    for (const name of ['a', 'a\0']) await message.step.run(name, () => inbox.once(pool, book)(message));
    t.is(await countRows(pool, 'bookings'), 2);
  });

  postgresTest('the inbox causes no conflict between serializable handlers', async (t) => {
    const pool = await installedPool(t, undefined, { options: '-c default_transaction_isolation=serializable' });
    const queue = await (await open(t, url)).createQueue<number>(newName(), SETTINGS);
    await queue.sendBatch([{ body: 1 }, { body: 2 }, { body: 3 }]);
    await inbox.once(pool, () => undefined)(await receiveOne(queue));
    // PostgreSQL searches a table that it knows to be small without its index.
    await pool.query('analyze phxqueue.inbox');
    const [messages, both] = [[await receiveOne(queue), await receiveOne(queue)], gate()];
    let started = 0;
    await t.notThrowsAsync(
      Promise.all(messages.map(inbox.once(pool, () => (++started < 2 ? both.opened : both.open())))),
    );
  });
}
