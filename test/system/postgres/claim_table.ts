/** The cases that `inbox.claim` must pass with the main object of every library. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { inspect } from 'node:util';
import type { Client } from '../../../src/ts/client.js';
import { fieldOf } from '../../../src/ts/postgres/transactions.js';
import { type Database, inbox, type Transaction } from '../../../src/ts/postgres.js';
import { FaultProxy } from '../../support/proxy.js';
import {
  assertHalfFinished,
  assertRetried,
  book,
  countBookings,
  failQuery,
  handle,
  ignore,
  type Job,
  newJobs,
  run,
  type Setup,
} from './claim_fixture.js';

/** A setup whose database also has `OWN_TABLES`. */
export interface OwnSetup extends Setup {
  /** The library's main object, which connects through `breaker`. */
  readonly db: Database;
  readonly breaker: CommitBreaker;
  /** The option `transaction` for the level serializable. */
  readonly serializable: unknown;
  /** The method of a transaction that must make its savepoints, if SQL cannot. */
  readonly savepoint_method?: string | undefined;
  /** The arguments of a Node.js process that passes its further arguments to `dieInClaim`. */
  readonly doomed_args: readonly string[];
}

const TIME_LIMIT_MS = 500;

type Work = (tx: Transaction) => unknown;
type Act = (tx: Transaction, message: Job, setup: OwnSetup) => unknown;

/** Creates the tables with which a case makes its commit fail. */
export const OWN_TABLES = `create table seats (number integer unique deferrable initially deferred);
  create table shifts (doctor text);
  create table outages ();
  create function hang_up() returns trigger language plpgsql as $$
    begin perform pg_terminate_backend(pg_backend_pid()), pg_sleep(10); return null; end $$;
  create constraint trigger hang_up after insert on outages initially deferred for each row execute function hang_up()`;

/** A proxy to PostgreSQL that can close a connection instead of passing on the reply to its commit. */
export class CommitBreaker {
  /** The database's URL through the proxy. */
  url = '';
  #proxy: FaultProxy | undefined;
  #is_armed = false;

  static async start(database: string): Promise<CommitBreaker> {
    const breaker = new CommitBreaker();
    breaker.#proxy = await FaultProxy.start(database, ({ client, server }, direction, bytes) => {
      if (!breaker.#is_armed || direction !== 'replies' || !bytes.includes('COMMIT\0')) return bytes;
      breaker.#is_armed = false;
      for (const socket of [client, server]) socket.destroy();
      return undefined;
    });
    breaker.url = Object.assign(new URL(database), { port: new URL(breaker.#proxy.url).port }).href;
    return breaker;
  }

  breakNextCommit(): void {
    this.#is_armed = true;
  }

  close(): void {
    this.#proxy?.close();
  }
}

/** Calls `inbox.claim` with any library, whose types are unknown here. */
function claimIn(db: Database, message: Job, work: Work, transaction?: unknown): Promise<boolean> {
  return Reflect.apply(inbox.claim, inbox, [db, message, work, { name: 'debit', transaction }]);
}

/** Kills this process after it has booked the next message of a queue. With `commit`, the work commits before that. */
export async function dieInClaim(client: Client, db: Database, [queue = '', statement = '']: string[]): Promise<never> {
  const [message] = await client.queue<string>(queue).receive({ waitMs: 20_000, leaseMs: 1_000 });
  assert.ok(message);
  await claimIn(db, message, async (tx) => {
    await book(tx, message);
    await run(tx, statement);
    process.kill(process.pid, 'SIGKILL');
  });
  assert.fail('the work has not run');
}

/** What a handler does with its call of `inbox.claim`. */
const HANDLERS: Record<string, (call: () => Promise<unknown>, message: Job) => Promise<unknown>> = {
  throws: (call) => call(),
  'catches the error': (call) => call().catch(ignore),
  'catches the error in a step': async (call, { step }) => await step.run('book', () => call().then(ignore, ignore)),
};

const readShifts = 'select count(*)::text as result from shifts';

/** What the work does after its booking, and a pattern for the claim's error. */
const FAULTS: Record<string, [Act, RegExp]> = {
  'a caught query error': [(tx) => failQuery(tx).catch(ignore), /code: 'rolled_back'/],
  'a rollback': [(tx) => run(tx, 'rollback'), /code: 'rolled_back'/],
  'a commit': [(tx) => run(tx, 'commit'), /work must not commit/],
  'a deferred constraint': [(tx) => run(tx, 'insert into seats values (1), (1)'), /23505|unique.?constraint/i],
  'a serialization failure': [
    async (tx, _, { pool }) => {
      await run(tx, readShifts);
      await run(tx, "insert into shifts values ('a')");
      await pool.query(`begin isolation level serializable; ${readShifts}; insert into shifts values ('b'); commit`);
    },
    /40001|write.?conflict/i,
  ],
  'a connection that breaks before the server commits': [
    (tx) => run(tx, 'insert into outages default values'),
    /57P01|connection/i,
  ],
  'a connection that breaks after the server commits': [
    (_, __, { breaker }) => breaker.breakNextCommit(),
    /connection/i,
  ],
};
const GIVE_BACKS: Record<string, Act> = {
  postpone: (_, message) => message.postpone(1),
  nack: (_, message) => message.nack(),
  release: (_, message) => message.release(),
  'a postpone without await': (_, message) => void message.postpone(1),
};
for (const [name, giveBack] of Object.entries(GIVE_BACKS)) FAULTS[name] = [giveBack, /code: 'suspended'/];

/** The cases. Each fault strikes the first delivery. */
export const CLAIM_CASES = new Map<string, (setup: OwnSetup) => Promise<void>>();

for (const [reaction, handler] of Object.entries(HANDLERS)) {
  for (const [fault, [strike, pattern]] of Object.entries(FAULTS)) {
    CLAIM_CASES.set(`a claim books once after ${fault}, if the handler ${reaction}`, async (setup) => {
      const level = fault === 'a serialization failure' ? setup.serializable : undefined;
      const calls: Promise<unknown>[] = [];
      const { deliveries, bookings } = await handle(setup, (message, is_first) => {
        const work: Work = (tx) => book(tx, message).then(() => is_first && strike(tx, message, setup));
        const call = (): Promise<unknown> => {
          calls.push(claimIn(setup.db, message, work, level));
          return Promise.resolve(calls.at(-1));
        };
        return handler(call, message);
      });
      // A library may hand the broken connection to the second delivery, before it has seen the socket close.
      const expected = fault.includes('breaks before') && deliveries === 3 ? 3 : 2;
      assert.deepEqual({ deliveries, bookings }, { deliveries: expected, bookings: 1 });
      assert.match(inspect(await calls[0]?.catch((error: unknown) => error), { depth: 6 }), pattern);
    });
  }

  for (const [fault, fail] of Object.entries({ throws: () => assert.fail('declined'), 'fails a query': failQuery })) {
    CLAIM_CASES.set(
      `a claim makes a dead letter if its work commits and ${fault}, and the handler ${reaction}`,
      (setup) =>
        assertHalfFinished(setup, (message) => {
          const work: Work = async (tx) => {
            await book(tx, message);
            await run(tx, 'commit');
            await fail(tx);
          };
          return handler(() => claimIn(setup.db, message, work), message);
        }),
    );

    CLAIM_CASES.set(`a claim rolls back if its work ${fault}, and the handler ${reaction}`, async (setup) => {
      const { deliveries, bookings } = await handle(setup, (message, is_first) => {
        const work: Work = (tx) => book(tx, message).then(() => is_first && fail(tx));
        return handler(() => claimIn(setup.db, message, work), message);
      });
      assert.deepEqual([deliveries, bookings], reaction === 'throws' ? [2, 1] : [1, 0]);
    });
  }
}

CLAIM_CASES.set('a claim resolves to whether its work ran, after its commit', async (setup) => {
  const seen: unknown[] = [];
  await assertRetried(setup, async (message, is_first) => {
    seen.push(await claimIn(setup.db, message, (tx) => book(tx, message)));
    seen.push((await setup.pool.query('select from bookings where note = $1', [message.body])).rowCount);
    assert.ok(!is_first);
  });
  assert.deepEqual(seen, [true, 1, false, 1]);
});

CLAIM_CASES.set('a claim books once if its work commits, writes and returns', async (setup) => {
  const codes = await assertRetried(setup, (message) =>
    claimIn(setup.db, message, (tx) => run(tx, 'commit').then(() => book(tx, message))),
  );
  assert.deepEqual(codes, ['rolled_back']);
});

CLAIM_CASES.set('a claim succeeds in a second call after a failed commit', async (setup) => {
  const outcome = await handle(setup, async (message) => {
    await assert.rejects(claimIn(setup.db, message, (tx) => run(tx, 'insert into seats values (1), (1)')));
    await claimIn(setup.db, message, (tx) => book(tx, message));
  });
  assert.deepEqual(outcome, { deliveries: 1, bookings: 1, codes: [] });
});

CLAIM_CASES.set('a claim refuses an ack inside its work', async (setup) => {
  const codes = await assertRetried(setup, (message, is_first) =>
    claimIn(setup.db, message, (tx) => (is_first ? message.ack() : book(tx, message))),
  );
  assert.deepEqual(codes, ['invalid_argument']);
});

CLAIM_CASES.set('a claim commits work that has rolled a failed query back to a savepoint', async (setup) => {
  const outcome = await handle(setup, (message) =>
    claimIn(setup.db, message, async (tx) => {
      if (setup.savepoint_method === undefined) {
        await run(tx, 'savepoint own');
        await failQuery(tx).catch(() => run(tx, 'rollback to own'));
      } else await assert.rejects(Reflect.apply(Reflect.get(tx, setup.savepoint_method), tx, [failQuery]));
      await book(tx, message);
    }),
  );
  assert.deepEqual(outcome, { deliveries: 1, bookings: 1, codes: [] });
});

CLAIM_CASES.set("a claim refuses the library's transaction, and its work does not run", async (setup) => {
  const codes = await assertRetried(setup, (message, is_first) =>
    claimIn(setup.db, message, async (tx) => {
      const args = [tx, message, () => assert.fail('the work has run'), 'inner'];
      if (is_first) await Reflect.apply(inbox.claim, inbox, args);
      await book(tx, message);
    }),
  );
  assert.deepEqual(codes, ['invalid_argument']);
});

CLAIM_CASES.set('a claim books once after work that returns at its time limit', async (setup) => {
  const untilLimit = ({ signal }: Job) => signal.aborted || once(signal, 'abort');
  const handler = (message: Job, is_first: boolean) =>
    claimIn(setup.db, message, (tx) => (is_first ? untilLimit(message) : book(tx, message)));
  assert.equal((await handle(setup, handler, TIME_LIMIT_MS)).bookings, 1);
});

// No delivery follows an abort, so a rollback of finished work would lose the record of a payment for good.
for (const stops of [true, false]) {
  CLAIM_CASES.set(
    `a claim ${stops ? 'undoes work that throws' : 'commits work that returns'} after an abort`,
    async (setup) => {
      const { queue, ids } = await newJobs(setup);
      const work = async (tx: Transaction, message: Job): Promise<void> => {
        await Promise.all([once(message.signal, 'abort'), queue.abort(message.id).then(() => message.extend())]);
        await book(tx, message);
        if (stops) message.signal.throwIfAborted();
      };
      const worker = queue.work((message) => claimIn(setup.db, message, (tx) => work(tx, message)));
      const [result] = await Promise.allSettled(ids.map((id) => queue.result(id)));
      await worker.close();
      assert.deepEqual([result?.status, await countBookings(setup, queue)], stops ? ['rejected', 0] : ['fulfilled', 1]);
    },
  );
}

for (const commits of [false, true]) {
  CLAIM_CASES.set(`a claim survives a kill ${commits ? 'after a commit in' : 'in'} its work`, async (setup) => {
    const { queue, ids } = await newJobs(setup);
    const args = [...setup.doomed_args, queue.name, commits ? 'commit' : "select ''::text as result"];
    assert.deepEqual(await once(spawn(process.execPath, args, { stdio: 'inherit' }), 'exit'), [null, 'SIGKILL']);
    const codes: unknown[] = [];
    const worker = queue.work((message) => claimIn(setup.db, message, (tx) => book(tx, message)), {
      onError: (error) => void codes.push(fieldOf(error, 'code')),
    });
    const [result] = await Promise.allSettled(ids.map((id) => queue.result(id)));
    await worker.close();
    assert.deepEqual([result?.status, codes], commits ? ['rejected', ['partly_committed']] : ['fulfilled', []]);
    assert.equal(await countBookings(setup, queue), 1);
  });
}
