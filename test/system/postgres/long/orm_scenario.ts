/**
 * Runs every case against one compiled file of examples/orms, in a process of its own, because the libraries need a recent
 * Node.js. The arguments are that file, an empty database and a server. With a queue as a fourth, it books and is killed.
 */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { inspect } from 'node:util';
import pg from 'pg';
import { connect, type Message, type Queue } from '../../../../src/ts/client.js';
import { adapt, fieldOf } from '../../../../src/ts/postgres/transactions.js';
import { inbox, outbox, type Transaction } from '../../../../src/ts/postgres.js';

interface Example {
  readonly db: Transaction;
  migrate(): PromiseLike<unknown>;
  book(message: Message<string>): Promise<unknown>;
  close(): Promise<void>;
}

const WAIT_MS = 20_000;
const AWKWARD = String.raw`? ?? \? $1 $2 :name 'a'' "b" \ $$; -- 🐢`;
/** The trigger fails a commit, after the claim, the booking and the follow-up. */
const TABLES = `create table bookings (id serial primary key, note text not null);
  create table outages ();
  create function decline() returns trigger language plpgsql as $$
    begin if exists (select from outages) then raise 'declined'; end if; return null; end $$;
  create constraint trigger decline after insert on bookings initially deferred for each row execute function decline()`;

const [file = '', database = '', url = '', doomed_queue] = process.argv.slice(2);
const has_savepoints = !/(kysely|prisma6)\.[jt]s$/.test(file);
const { open }: { open(url: string): Example | Promise<Example> } = await import(file);
const client = await connect(url);

async function receive(queue: Queue<string>): Promise<Message<string>> {
  const [message] = await queue.receive({ waitMs: WAIT_MS, leaseMs: doomed_queue ? 1_000 : 60_000 });
  assert.ok(message, `a message in ${queue.name}`);
  return message;
}

if (doomed_queue !== undefined) {
  await (await open(database)).book(await receive(client.queue<string>(doomed_queue)));
  process.kill(process.pid, 'SIGKILL');
}

const pool = new pg.Pool({ connectionString: database });
const orders = await client.createQueue<string>(`orders-${randomUUID()}`, { backoffMinMs: 1, backoffMaxMs: 1 });
const receipts = await client.createQueue<string>('receipts');
const column = async (text: string): Promise<unknown[]> => (await pool.query({ text, rowMode: 'array' })).rows.flat();
const bookings = (): Promise<unknown[]> => column('select note from bookings order by id');
const bookOnce = inbox.once<string, void>(pool, async (message, tx) => {
  await tx.query('insert into bookings (note) values ($1)', [message.body]);
  message.sendOnAck(receipts, message.body);
});

async function untilRow(select: string): Promise<void> {
  for (const end_ms = Date.now() + WAIT_MS; (await column(select)).length === 0; await sleep(10)) {
    assert.ok(Date.now() < end_ms, select);
  }
}

/** Books the next delivery, and gives it back. */
async function deliver(book: Example['book']): Promise<void> {
  const message = await receive(orders);
  await book(message).finally(() => message.release());
}

/** Each case books the waiting message, and leaves it unacknowledged. */
const CASES: Record<string, (book: Example['book'], level: string) => Promise<void>> = {
  async rollback(book) {
    await pool.query('insert into outages default values');
    await assert.rejects(deliver(book), (error) => inspect(error).includes('declined'));
    await pool.query('delete from outages');
    await deliver(book);
  },
  async 'kill between commit and ack'() {
    const child = spawn(process.execPath, [...process.argv.slice(1), orders.name], { stdio: 'inherit' });
    assert.deepEqual(await once(child, 'exit'), [null, 'SIGKILL']);
  },
  'three concurrent copies': (book, level) =>
    deliver(async (message) => {
      const blocker = await pool.connect();
      await blocker.query('begin; lock table bookings');
      const copies = Promise.allSettled([book(message), book(message), book(message)]);
      await untilRow('select 1 from pg_locks where not granted having count(*) >= 3');
      await blocker.query('commit').finally(() => blocker.release());
      const failures = (await copies).filter(({ status }) => status === 'rejected');
      assert.equal(failures.length, level === 'read committed' ? 0 : 2, inspect(failures));
      for (const failure of failures) assert.match(inspect(failure, { depth: 6 }), /40001/);
    }),
  'once, then claim': () => deliver(bookOnce),
  async 'claim, then once'(book) {
    await deliver(book);
    await deliver(bookOnce);
  },
};

/** Runs `work` in a transaction of an ORM, or in a savepoint if `db` is a transaction. */
async function transact(db: Transaction, work: (tx: Transaction) => Promise<unknown>): Promise<unknown> {
  const transaction =
    fieldOf(db, '$transaction') ?? fieldOf(db, 'transaction') ?? fieldOf(db, 'savepoint') ?? fieldOf(db, 'begin');
  assert.ok(typeof transaction === 'function');
  return file.endsWith('kysely.js') ? transaction.call(db).execute(work) : transaction.call(db, work);
}

/** Asserts that an ORM's transaction fails if its callback has caught the error of a query after a claim. */
async function catchQueryError(db: Transaction, message: Message<string>): Promise<void> {
  const fail = (tx: Transaction): Promise<unknown> => adapt('test', tx).query('select (1 / 0)::text as result', []);
  let has_caught = false;
  const work = async (tx: Transaction): Promise<void> => {
    assert.ok(await inbox.claim(tx, message));
    if (has_savepoints) await transact(tx, (inner) => inbox.claim(inner, message, 'inner'));
    await assert.rejects(fail(tx));
    has_caught = true;
  };
  await assert.rejects(transact(db, work), /prisma[67]\.[jt]s$/.test(file) ? /was rolled back/ : Error);
  assert.ok(has_caught);
  if (!has_savepoints) return;
  await transact(db, async (tx) => {
    assert.ok(await transact(tx, (inner) => inbox.claim(inner, message)));
    await assert.rejects(transact(tx, fail));
  });
}

/** Asserts that a step may claim in a transaction of its own, but not in one around it. */
async function claimInSteps(db: Transaction): Promise<void> {
  await orders.send('steps');
  const message = await receive(orders);
  assert.ok(await message.step.run('inside', () => transact(db, (tx) => inbox.claim(tx, message))));
  const claim = (tx: Transaction): Promise<boolean> => inbox.claim(tx, message);
  // With more steps than connections, a connection is in its next transaction when a step returns.
  const steps = Array.from({ length: 30 }, (_, index) => message.step.run(`part ${index}`, () => transact(db, claim)));
  assert.ok((await Promise.all(steps)).every(Boolean));
  await transact(db, async (tx) => {
    await adapt('test', tx).query("select set_config('phxqueue.in_test', 'on', true) as result", []);
    assert.ok(await message.step.run('in a test', () => claim(tx)));
  });
  const work = async (tx: Transaction) =>
    await message.step.run('around', () => (has_savepoints ? transact(tx, claim) : claim(tx)));
  await assert.rejects(transact(db, work), /transaction inside the step/);
  await orders.cancel(message.id);
}

/** Asserts that an abort and a signal commit and roll back with an ORM's transaction, and notice an older relay. */
async function storeControls(db: Transaction): Promise<void> {
  const store = async (tx: Transaction): Promise<void> => {
    await outbox.abort(tx, 'stray', { dedupId: AWKWARD }, { reason: AWKWARD });
    await outbox.signal(tx, 'stray', { dedupId: AWKWARD }, 'paid', AWKWARD);
  };
  await assert.rejects(
    transact(db, (tx) => store(tx).then(() => Promise.reject(new Error('undone')))),
    /undone/,
  );
  await transact(db, store);
  await pool.query('select phxqueue.hold_lease(gen_random_uuid())');
  await assert.rejects(transact(db, store), /the active relay cannot send/);
  await pool.query('delete from phxqueue.relay');
  assert.deepEqual(await column('delete from phxqueue.outbox returning message'), [
    { abort: { reason: AWKWARD }, dedup_id: AWKWARD },
    { signal: { name: 'paid', value: JSON.stringify(AWKWARD) }, dedup_id: AWKWARD },
  ]);
}

await pool.query(TABLES);
const installer = await open(database);
await orders.send('refused');
const refused = await receive(orders);
await assert.rejects(installer.book(refused), file.endsWith('sql.js') ? /does not exist/ : /call outbox.install/);
await installer.migrate();
await installer.migrate();
await assert.rejects(inbox.claim(installer.db, refused), /needs an open transaction/);
if (!/\b(pg|sql)\.js$/.test(file)) {
  const stray = (): Promise<unknown> => outbox.send(installer.db, 'stray', 1);
  if (file.endsWith('typeorm.js')) {
    const [warning] = await Promise.all([once(process, 'warning'), stray()]);
    assert.match(String(warning), /needs the ORM's transaction/);
    assert.deepEqual(await column('delete from phxqueue.outbox returning queue'), ['stray']);
  } else {
    await assert.rejects(stray(), /needs the ORM's transaction/);
  }
  await catchQueryError(installer.db, refused);
  await claimInSteps(installer.db);
  await storeControls(installer.db);
}
if (!file.endsWith('sql.js')) await assert.rejects(refused.ack(), /call outbox.install/);
await Promise.all([orders.cancel(refused.id), installer.close()]);

outbox.relay({ pool, client });
const notes: string[] = [];
for (const level of ['read committed', 'repeatable read', 'serializable']) {
  await pool.query(
    `alter database ${new URL(database).pathname.slice(1)} set default_transaction_isolation = '${level}'`,
  );
  const example = await open(database);
  for (const [title, run] of Object.entries(CASES)) {
    // Prisma 6 keeps the connection of a failed COMMIT, so `close` would wait for ever.
    if (title === 'rollback' && file.endsWith('prisma6.ts')) continue;
    const note = `${title} at ${level} ${AWKWARD}`;
    console.log(note);
    // A message from the outbox has another kind of identity.
    await (notes.push(note) % 2 === 0 ? orders.send(note) : outbox.send(pool, orders, note));
    await run(example.book, level);
    assert.deepEqual(await bookings(), notes);
    const repeated = await receive(orders);
    await example.book(repeated);
    await repeated.ack();
    assert.deepEqual(await bookings(), notes);
    const receipt = await receive(receipts);
    assert.equal(receipt.body, note);
    await receipt.ack();
  }
  await example.close();
}
await untilRow('select 1 from phxqueue.status having sum(waiting + failed) = 0');
assert.deepEqual(await receipts.receive({ waitMs: 0 }), []);
await client.close();
await pool.end();
