/**
 * The cases that `inbox.claim` must pass in a transaction of every library. own_claim_table.ts has those of a claim that opens
 * its transaction. They need no test runner, so another Node.js can run them.
 */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import type pg from 'pg';
import type { Client, Message, Queue } from '../../../src/ts/client.js';
import { adapt, fieldOf } from '../../../src/ts/postgres/transactions.js';
import { inbox, type Transaction } from '../../../src/ts/postgres.js';

/** The body of a transaction or of a savepoint. */
export type Body = (tx: Transaction) => Promise<unknown>;

/** How a library runs transactions and savepoints. */
export interface Library {
  transact(body: Body): Promise<unknown>;
  savepoint(tx: Transaction, body: Body): Promise<unknown>;
}

/** A library, and a pool on the same database, which has the schema and `BOOKINGS`. */
export interface Setup extends Library {
  readonly client: Client;
  readonly pool: pg.Pool;
}

/** A message whose body is the note of its booking. */
export type Job = Message<string>;
type Act = (tx: Transaction, message: Job, setup: Setup) => unknown;
type Cases = Map<string, (setup: Setup) => Promise<void>>;

/** Creates the table of the cases. It has no unique constraint, so that a second booking shows. */
export const BOOKINGS = 'create table bookings (note text not null)';
const TIME_LIMIT_MS = 500;

/** Runs a statement in the transaction of any library. */
export const run = (tx: Transaction, text: string, ...values: string[]) => adapt('test', tx).query(text, values);
/** Runs a query that fails. */
export const failQuery = (tx: Transaction) => run(tx, 'select (1 / 0)::text as result');
/** Does nothing. */
export const ignore = (): void => {};

/** Inserts a booking for a message. */
export function book(tx: Transaction, { body }: Job): Promise<unknown> {
  return run(tx, 'insert into bookings (note) values ($1::text)', body);
}

/** Claims through an adapter that hides the library, which turns off the checks of `commit_check.ts`. */
export function claim(tx: Transaction, message: Job, work: () => unknown, name?: string): Promise<boolean> {
  const query = async (text: string, values: unknown[] = []) => ({
    rows: [{ result: await run(tx, text, ...values.map(String)) }],
  });
  return inbox.claim({ query }, message, work, name);
}

/** A savepoint for a library that has none of its own. */
export async function sqlSavepoint(tx: Transaction, body: Body): Promise<unknown> {
  await run(tx, 'savepoint own');
  return body(tx).catch(async (error: unknown) => {
    await run(tx, 'rollback to own');
    throw error;
  });
}

/** The transactions of a pool of `pg`. `comment` precedes the commit. */
export function pgLibrary(pool: pg.Pool, comment = ''): Library {
  async function transact(body: Body): Promise<void> {
    const tx = await pool.connect();
    try {
      await tx.query('begin');
      await body(tx);
      await tx.query(`${comment}commit`);
    } catch (error) {
      await tx.query('rollback');
      throw error;
    } finally {
      tx.release();
    }
  }
  return { transact, savepoint: sqlSavepoint };
}

/** Creates a queue with messages whose body is its name. */
export async function newJobs({ client }: Setup, count = 1): Promise<{ queue: Queue<string>; ids: string[] }> {
  const settings = { partitions: 1, backoffMinMs: 0, backoffMaxMs: 0, keepResults: true };
  const queue = await client.createQueue<string>(`claims-${randomUUID()}`, settings);
  const ids: string[] = [];
  while (ids.length < count) ids.push((await queue.send(queue.name)).id);
  return { queue, ids };
}

/** Counts the bookings for the messages of `newJobs`. */
export async function countBookings({ pool }: Setup, { name }: Queue<string>): Promise<number> {
  return (await pool.query('select from bookings where note = $1', [name])).rows.length;
}

/** Runs a worker until one message is acknowledged. */
export async function handle(
  setup: Setup,
  handler: (message: Job, is_first: boolean) => Promise<unknown>,
  timeoutMs?: number,
) {
  const { queue, ids } = await newJobs(setup);
  const [runs, codes]: [Promise<unknown>[], unknown[]] = [[], []];
  const start = async (message: Job): Promise<void> => {
    runs.push(handler(message, runs.length === 0));
    await runs.at(-1);
  };
  const worker = queue.work(start, { timeoutMs, onError: (error) => void codes.push(fieldOf(error, 'code')) });
  await Promise.all(ids.map((id) => queue.result(id))).finally(() => worker.close());
  await Promise.allSettled(runs);
  return { deliveries: runs.length, bookings: await countBookings(setup, queue), codes };
}

/** Asserts that the second delivery is acknowledged with one booking, and resolves to the codes of the reported errors. */
export async function assertRetried(...args: Parameters<typeof handle>): Promise<unknown[]> {
  const { codes, ...outcome } = await handle(...args);
  assert.deepEqual(outcome, { deliveries: 2, bookings: 1 });
  return codes;
}

/** Asserts that the second delivery becomes a dead letter that names the half-finished claim `debit`. */
export async function assertHalfFinished(...[setup, handler]: Parameters<typeof handle>): Promise<void> {
  const notes: string[] = [];
  const outcome = handle(setup, (message) => handler(message, notes.push(message.body) === 1));
  await assert.rejects(outcome, /the claim "debit" is half-finished.*redrive.* ran COMMIT itself/s);
  const { rows } = await setup.pool.query('select from bookings where note = $1', [notes[0]]);
  assert.deepEqual({ deliveries: notes.length, bookings: rows.length }, { deliveries: 2, bookings: 1 });
}

/** Runs a worker until a batch of three is acknowledged. The first call gets its last message as `faulty`. */
async function handleBatch(
  setup: Setup,
  body: (tx: Transaction, messages: readonly Job[], faulty?: Job) => Promise<unknown>,
) {
  const { queue, ids } = await newJobs(setup, 3);
  let [deliveries, errors] = [0, 0];
  const handler = async (messages: readonly Job[]): Promise<void> => {
    const faulty = deliveries === 0 ? messages.at(-1) : undefined;
    deliveries += messages.length;
    await setup.transact((tx) => body(tx, messages, faulty));
  };
  const worker = queue.workBatch(handler, { onError: () => void errors++ });
  await Promise.all(ids.map((id) => queue.result(id))).finally(() => worker.close());
  assert.equal(await countBookings(setup, queue), ids.length);
  return { deliveries, errors };
}

/** The ways to give a message back. */
export const GIVE_BACKS: Record<string, Act> = {
  postpone: (_, message) => message.postpone(1),
  nack: (_, message) => message.nack(),
  release: (_, message) => message.release(),
  'a postpone without await': (_, message) => void message.postpone(1),
};

const FAULTS: Record<string, Act> = {
  'a caught query error': (tx, message) => book(tx, message).then(() => failQuery(tx).catch(ignore)),
  'a rollback': (tx, message) => book(tx, message).then(() => run(tx, 'rollback')),
  'a rollback to an earlier savepoint': (tx, message) => run(tx, 'rollback to earlier').then(() => book(tx, message)),
  'a rollback and another claim': (tx, message) =>
    run(tx, 'rollback to earlier').then(() => claim(tx, message, ignore, 'other')),
  ...GIVE_BACKS,
};

/** What a handler does around its claim. */
const HANDLERS: Record<string, (setup: Setup, body: Body, message: Job) => Promise<unknown>> = {
  throws: ({ transact }, body) => transact(body),
  'catches the error and commits': ({ transact }, body) => transact((tx) => body(tx).catch(ignore)),
  'catches the error in a step': async ({ transact }, body, { step }) =>
    await step.run('book', () => transact(body).then(ignore, ignore)),
};

/** Bodies of transactions that must succeed at once, with the number of their bookings. */
const CORRECT: Record<string, [number, (...args: Parameters<Act>) => Promise<unknown>]> = {
  'nothing to write': [0, (tx, message) => claim(tx, message, ignore)],
  'a savepoint in its work': [
    1,
    (tx, message, { savepoint }) =>
      claim(tx, message, () => assert.rejects(savepoint(tx, failQuery)).then(() => book(tx, message))),
  ],
  'a savepoint around its claim': [
    1,
    (tx, message, { savepoint }) => savepoint(tx, (inner) => claim(inner, message, () => book(inner, message))),
  ],
  'two named claims': [
    2,
    async (tx, message) => {
      const ran: boolean[] = [];
      for (const name of ['a', 'b', 'a']) ran.push(await claim(tx, message, () => book(tx, message), name));
      assert.deepEqual(ran, [true, true, false]);
    },
  ],
  'nested claims': [1, (tx, message) => claim(tx, message, () => claim(tx, message, () => book(tx, message), 'inner'))],
  'concurrent claims': [
    2,
    (tx, message) => Promise.all(['a', 'b'].map((name) => claim(tx, message, () => book(tx, message), name))),
  ],
  'a second call after a failed one': [
    1,
    async (tx, message, { savepoint }) => {
      await assert.rejects(savepoint(tx, (inner) => claim(inner, message, () => failQuery(inner).catch(ignore))));
      await claim(tx, message, () => book(tx, message));
    },
  ],
  'concurrent claims after a finished one': [
    3,
    async (tx, message) => {
      await claim(tx, message, () => book(tx, message));
      await Promise.all(['a', 'b'].map((name) => claim(tx, message, () => book(tx, message), name)));
    },
  ],
  'a catch for work that throws after a nested claim': [
    1,
    async (tx, message, { savepoint }) => {
      const decline: Body = (inner) =>
        claim(inner, message, () => book(inner, message), 'inner').then(() => assert.fail('declined'));
      const attempt = () => savepoint(tx, (inner) => claim(inner, message, () => decline(inner), 'outer'));
      await assert.rejects(attempt(), /declined/);
      await claim(tx, message, () => book(tx, message));
      await assert.rejects(attempt(), /declined/);
    },
  ],
  'a catch for an error that its work throws': [
    0,
    (tx, message, { savepoint }) => {
      const decline = (inner: Transaction) => book(inner, message).then(() => assert.fail('declined'));
      return assert.rejects(
        savepoint(tx, (inner) => claim(inner, message, () => decline(inner))),
        /declined/,
      );
    },
  ],
};

/** The cases of a claim with work. Each fault strikes the first delivery. */
export const WORK_CASES: Cases = new Map();

for (const [fault, strike] of Object.entries(FAULTS)) {
  for (const [reaction, handler] of Object.entries(HANDLERS)) {
    WORK_CASES.set(`books once after ${fault}, if the handler ${reaction}`, async (setup) => {
      const codes = await assertRetried(setup, (message, is_first) => {
        const body: Body = async (tx) => {
          await run(tx, 'savepoint earlier');
          await claim(tx, message, () => (is_first ? strike(tx, message, setup) : book(tx, message)));
        };
        return handler(setup, body, message);
      });
      if (reaction === 'throws') assert.deepEqual(codes, fault in GIVE_BACKS ? [] : ['rolled_back']);
    });
  }
}

for (const [reaction, handler] of Object.entries(HANDLERS)) {
  WORK_CASES.set(`makes a dead letter after work that commits and throws, if the handler ${reaction}`, (setup) =>
    assertHalfFinished(setup, (message) => {
      const work = async (tx: Transaction): Promise<void> => {
        await book(tx, message);
        await run(tx, 'commit');
        assert.fail('declined');
      };
      return handler(setup, (tx) => claim(tx, message, () => work(tx), 'debit'), message);
    }),
  );

  WORK_CASES.set(`books once after work that commits and returns, if the handler ${reaction}`, async (setup) => {
    await assertRetried(setup, (message) => {
      const body: Body = (tx) => claim(tx, message, () => run(tx, 'commit').then(() => book(tx, message)));
      return handler(setup, body, message);
    });
  });
}

for (const [title, [bookings, body]] of Object.entries(CORRECT)) {
  WORK_CASES.set(`accepts a handler with ${title}`, async (setup) => {
    const outcome = await handle(setup, (message) => setup.transact((tx) => body(tx, message, setup)));
    assert.deepEqual(outcome, { deliveries: 1, bookings, codes: [] });
  });
}

WORK_CASES.set('books once after an error that never reaches the database, even after a commit', async (setup) => {
  await assertRetried(setup, async (message, is_first) => {
    await setup.transact((tx) =>
      claim(tx, message, () => (is_first ? JSON.parse('') : book(tx, message))).catch(ignore),
    );
    assert.ok(!is_first);
  });
});

WORK_CASES.set('books once after work that returns at its time limit', async (setup) => {
  const untilLimit = ({ signal }: Job) => signal.aborted || once(signal, 'abort');
  const handler = (message: Job, is_first: boolean) =>
    setup.transact((tx) => claim(tx, message, () => (is_first ? untilLimit(message) : book(tx, message))));
  assert.equal((await handle(setup, handler, TIME_LIMIT_MS)).bookings, 1);
});

WORK_CASES.set('refuses an ack inside the work', async (setup) => {
  const codes = await assertRetried(setup, (message, is_first) =>
    setup.transact((tx) => claim(tx, message, () => (is_first ? message.ack() : book(tx, message)))),
  );
  assert.deepEqual(codes, ['invalid_argument']);
});

WORK_CASES.set('releases a batch whose transaction a postponed message rolls back', async (setup) => {
  const { errors } = await handleBatch(setup, async (tx, messages, faulty) => {
    for (const each of messages) await claim(tx, each, () => (each === faulty ? each.postpone(1) : book(tx, each)));
  });
  assert.equal(errors, 0);
});

WORK_CASES.set('retries only the failed message of a batch with savepoints', async (setup) => {
  const outcome = await handleBatch(setup, async (tx, messages, faulty) => {
    for (const each of messages) {
      const work: Body = (inner) => (each === faulty ? failQuery(inner).catch(ignore) : book(inner, each));
      await setup.savepoint(tx, (inner) => claim(inner, each, () => work(inner))).catch(ignore);
    }
  });
  assert.deepEqual(outcome, { deliveries: 4, errors: 1 });
});

const BATCH_FAULTS: Record<string, (tx: Transaction, message: Job) => unknown> = {
  'an error': () => assert.fail('declined'),
  'a query error': failQuery,
  'a caught query error': (tx) => failQuery(tx).catch(ignore),
  'a rollback': (tx) => run(tx, 'rollback'),
  'a postpone': (_, message) => message.postpone(1),
};

for (const [fault, strike] of Object.entries(BATCH_FAULTS)) {
  for (const order of ['in turn', 'at once', 'at once after the first']) {
    WORK_CASES.set(`books a batch once that claims ${order}, and catches ${fault} of one message`, async (setup) => {
      await handleBatch(setup, async (tx, messages, faulty) => {
        const calls: Promise<unknown>[] = [];
        for (const each of messages) {
          const earlier = Promise.all(calls);
          const work = async (): Promise<void> => {
            await book(tx, each);
            if (each === faulty) await earlier.then(() => strike(tx, each));
          };
          calls.push(claim(tx, each, work).catch(() => each.nack().catch(ignore)));
          if (order === 'in turn' || (order !== 'at once' && calls.length === 1)) await calls.at(-1);
        }
        await Promise.all(calls);
      });
    });
  }
}

WORK_CASES.set('books a batch once that catches an error of the statement of a claim', async (setup) => {
  // This name is too long for the index of the inbox.
  const name = Array.from({ length: 300 }, () => randomUUID()).join();
  await handleBatch(setup, async (tx, messages, faulty) => {
    for (const each of messages) {
      if (each === faulty) await assert.rejects(claim(tx, each, ignore, name));
      else await claim(tx, each, () => book(tx, each));
    }
  });
});

WORK_CASES.set('books once after work that catches the failure of a nested claim', async (setup) => {
  await assertRetried(setup, (message, is_first) =>
    setup.transact((tx) => {
      const work = () => (is_first ? failQuery(tx).catch(ignore) : book(tx, message));
      return claim(tx, message, () => claim(tx, message, work, 'inner').catch(ignore));
    }),
  );
});

// No delivery follows an abort, so a rollback of finished work would lose the record of a payment for good.
for (const stops of [true, false]) {
  WORK_CASES.set(`${stops ? 'undoes work that throws' : 'commits work that returns'} after an abort`, async (setup) => {
    const { queue, ids } = await newJobs(setup);
    const work = async (tx: Transaction, message: Job): Promise<void> => {
      await Promise.all([once(message.signal, 'abort'), queue.abort(message.id).then(() => message.extend())]);
      await book(tx, message);
      if (stops) message.signal.throwIfAborted();
    };
    const worker = queue.work((message) => setup.transact((tx) => claim(tx, message, () => work(tx, message))));
    const [result] = await Promise.allSettled(ids.map((id) => queue.result(id)));
    await worker.close();
    assert.deepEqual([result?.status, await countBookings(setup, queue)], stops ? ['rejected', 0] : ['fulfilled', 1]);
  });
}

/** The cases of a claim without work, which need a library that `commit_check.ts` knows. */
export const COMMIT_CASES: Cases = new Map();

const catchQueryError: Act = (tx) => failQuery(tx).catch(ignore);
for (const [fault, strike] of Object.entries({ 'a caught query error': catchQueryError, ...GIVE_BACKS })) {
  COMMIT_CASES.set(`fails the commit after ${fault}`, async (setup) => {
    const codes = await assertRetried(setup, (message, is_first) =>
      setup.transact(async (tx) => {
        if (await inbox.claim(tx, message)) await (is_first ? strike(tx, message, setup) : book(tx, message));
      }),
    );
    assert.equal(codes.length, 1);
  });
}

for (const name of [undefined, 'part']) {
  COMMIT_CASES.set(`survives a postpone ${name ? 'if it has a name' : 'after its commit'}`, async (setup) => {
    const codes = await assertRetried(setup, async (message, is_first) => {
      await setup.transact(async (tx) => {
        assert.equal(await inbox.claim(tx, message, name), is_first);
        if (is_first) await book(tx, message);
        if (is_first && name) await message.postpone(1);
      });
      if (is_first && !name) await setup.transact(() => message.postpone(1));
    });
    assert.deepEqual(codes, []);
  });
}

COMMIT_CASES.set('lets a batch commit after the nack of a message whose savepoint has rolled back', async (setup) => {
  const outcome = await handleBatch(setup, async (tx, messages, faulty) => {
    for (const each of messages) {
      const body: Body = async (inner) =>
        (await inbox.claim(inner, each)) && (each === faulty ? failQuery(inner) : book(inner, each));
      await setup.savepoint(tx, body).catch(() => each.nack());
    }
  });
  assert.deepEqual(outcome, { deliveries: 4, errors: 0 });
});
