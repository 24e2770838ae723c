/** Aborts and signals in the database: their checks, their numbers, and the functions that older relays call. */
import { randomUUID } from 'node:crypto';
import type { ExecutionContext } from 'ava';
import type pg from 'pg';
import { createClient } from '../../../src/ts/index.js';
import { outbox } from '../../../src/ts/postgres.js';
import {
  begin,
  countRows,
  installedPool,
  newDatabase,
  openPool,
  postgresTest,
  releasedSchema,
} from '../../postgres/fixture.js';
import { like } from '../../support/like.js';

interface Row {
  readonly body?: string;
  readonly row?: { readonly abort?: object };
  readonly abort?: object;
  readonly signal?: { readonly name: string };
}

interface Batch {
  readonly source: number;
  readonly id: string;
  readonly previous: number;
  readonly first: number;
  readonly numbered_through: number | null;
  readonly messages?: readonly Row[];
  readonly controls?: readonly Row[];
  readonly waits?: string;
}

const CLUSTER = { queue_id: 'q1', incarnation: 'i1', has_controls: true };

/** Makes the calls of a relay for the queue `orders`. Without a `cluster`, they are those of release 0.7.0. */
async function relayOn(pool: pg.Pool, cluster?: object) {
  const id = randomUUID();
  let known: unknown[] = [null, null];
  async function call<Result>(name: string, ...values: unknown[]): Promise<Result> {
    const select = `select phxqueue.${name}(${values.map((_, at) => `$${at + 1}`).join()}) as result`;
    return (await pool.query(select, values)).rows[0]?.result;
  }
  const holdLease = () => call<boolean>('hold_lease', id, ...(cluster === undefined ? [] : [5]));
  async function next(rows_max = 1_000): Promise<Batch | null> {
    const values = [id, 'orders', ...known, rows_max];
    const batch = await (cluster ? call<Batch>('next_rows', ...values, cluster) : call<Batch>('next_batch', ...values));
    if (batch?.numbered_through) known = [batch.id, batch.numbered_through];
    return batch;
  }
  const rowsOf = (batch: Batch): readonly Row[] => batch.messages ?? batch.controls ?? [];
  const confirm = (batch: Batch) =>
    call('confirm', batch.source, batch.previous, batch.first + rowsOf(batch).length - 1);
  /** Confirms up to 20 batches, and describes each. A `!` follows the body of a send that carries an abort. */
  async function drain(rows_max?: number): Promise<string[]> {
    const batches: string[] = [];
    while (batches.length < 20) {
      const batch = await next(rows_max);
      if (batch === null) break;
      if (batch.waits !== undefined) return [...batches, `waits: ${batch.waits}`];
      const describe = ({ body, row, signal }: Row): string =>
        body === undefined ? (signal?.name ?? 'abort') : `${JSON.parse(body)}${row?.abort ? '!' : ''}`;
      batches.push(rowsOf(batch).map(describe).join(' '));
      await confirm(batch);
    }
    return batches;
  }
  await pool.query('delete from phxqueue.relay');
  await holdLease();
  return { id, call, holdLease, next, confirm, drain };
}

async function storedMessages(pool: pg.Pool): Promise<unknown[]> {
  const { rows } = await pool.query(
    'with gone as (delete from phxqueue.outbox returning *) select * from gone order by id',
  );
  return rows.map(({ action, target, message }) => ({ action, target, message }));
}

function ordersOf(t: ExecutionContext) {
  const client = createClient('http://127.0.0.1:1');
  t.teardown(() => client.close({ timeoutMs: 0 }));
  return client.queue('orders');
}

postgresTest(
  'SQL and the SDK store the same abort and the same signal, and only if their transaction commits',
  async (t) => {
    const pool = await installedPool(t);
    const outboxId = randomUUID();
    const tx = await begin(t, pool);
    await outbox.abort(tx, 'orders', { outboxId });
    await tx.query('rollback');
    await outbox.abort(pool, 'orders', { outboxId }, { group: 'mail', reason: 'r'.repeat(2_000), force: true });
    await outbox.abort(pool, ordersOf(t).kind('größe'), { dedupId: 'é', key: 'k', tenant: 't' });
    await outbox.signal(pool, 'orders', { dedupId: 'a', kind: 'k', tenant: '' }, 'paid', [1], { id: '7' });
    await outbox.signal(pool, ordersOf(t), { outboxId }, 'packed');
    const from_sdk = await storedMessages(pool);
    await pool.query(`select phxqueue.abort('orders', '${outboxId}', group_name => 'mail', reason => repeat('r', 2000), force => true);
    select phxqueue.abort('orders', dedup_id => 'é', kind => 'größe', key => 'k', tenant => 't');
    select phxqueue.signal('orders', dedup_id => 'a', kind => 'k', tenant => '', name => 'paid', value => '[1]', id => '7');
    select phxqueue.signal('orders', '${outboxId}', 'packed')`);
    t.deepEqual(await storedMessages(pool), from_sdk);
    like(t, from_sdk, [
      {
        action: 'abort',
        target: outboxId,
        message: { abort: { group: 'mail', reason: 'r'.repeat(1_024), force: true } },
      },
      { message: { dedup_id: '7:größe:é', key: 'k', tenant: 't' } },
      { action: 'signal', message: { signal: { name: 'paid', value: '[1]', id: '7' }, dedup_id: '1:k:a' } },
      { message: { outbox_id: outboxId } },
    ]);
  },
);

postgresTest('an invalid abort or signal is refused before the commit', async (t) => {
  const pool = await installedPool(t);
  const tx = await begin(t, pool);
  const order = { dedupId: 'a' };
  const long = 'é'.repeat(129);
  const selectors = [
    {},
    null,
    'a',
    { outboxId: 'a' },
    { outboxId: randomUUID(), dedupId: 'a' },
    { dedupId: '' },
    { dedupId: long },
    { dedupId: 'a', key: '' },
    { dedupId: 'a', tenant: long },
    { dedupId: 'a', kind: '' },
    { dedupId: 'a'.repeat(256), kind: 'k' },
    { dedupId: 'a', group: 'mail' },
  ];
  const calls = [
    ...selectors.map((selector) => () => outbox.abort(tx, 'orders', selector as never)),
    ...[{ group: '' }, { group: null }, { grup: 'a' }, { reason: 1 }, { force: 'maybe' }].map(
      (options) => () => outbox.abort(tx, 'orders', order, options as never),
    ),
    () => outbox.abort(tx, '.orders', order),
    () => outbox.abort(tx, ordersOf(t).kind('a'), { kind: 'b', ...order }),
    () => outbox.signal(tx, 'orders', order, ''),
    () => outbox.signal(tx, 'orders', order, 'a', 1, { id: '' }),
    () => outbox.signal(tx, 'orders', order, 'a', 1, { untilRead: true } as never),
  ];
  for (const [at, call] of calls.entries()) await t.throwsAsync(call, { code: 'invalid_argument' }, `call ${at}`);
  await t.throwsAsync(outbox.signal(tx, 'orders', order, 'a', 'x'.repeat(65_535)), { code: 'workflow_limit' });
  await outbox.signal(tx, 'orders', order, 'a', 'x'.repeat(65_534));
  await tx.query('commit');
  for (const call of [
    "abort('orders')",
    "abort('.orders', dedup_id => 'a')",
    "abort('orders', gen_random_uuid(), 'a')",
    "abort('orders', gen_random_uuid(), key => 'k')",
    "abort('orders', '00000000-0000-0000-0000-000000000000')",
    "abort('orders', dedup_id => '')",
    "abort('orders', dedup_id => repeat('a', 256), kind => 'k')",
    `abort('orders', dedup_id => 'a', key => '${long}')`,
    `abort('orders', dedup_id => 'a', tenant => '${long}')`,
    "abort('orders', dedup_id => 'a', group_name => '')",
    "signal('orders', dedup_id => 'a')",
    "signal('orders', dedup_id => 'a', name => '..')",
    "signal('orders', dedup_id => 'a', name => 'a', id => '')",
    "signal('orders', dedup_id => 'a', name => 'a', value => to_jsonb(repeat('x', 65535)))",
  ]) {
    await t.throwsAsync(pool.query(`select phxqueue.${call}`), { code: '22023' }, call);
  }
  t.is(await countRows(pool, 'phxqueue.outbox'), 1);
});

postgresTest('controls are numbered after the sends around them, unless a send must not overtake one', async (t) => {
  const pool = await installedPool(t);
  const send = (body: number, options = {}) => outbox.send(pool, 'orders', body, options);
  const first = await send(1);
  await outbox.signal(pool, 'orders', { dedupId: 'a' }, 'x');
  await send(2, { dedupId: 'a', key: 'other' });
  await outbox.signal(pool, 'orders', first, 'y');
  await send(3, { dedupId: 'b' });
  await send(4, { dedupId: 'a' });
  await outbox.abort(pool, 'orders', first);
  await send(5, { dedupId: 'c', dedupMode: 'pending' });
  t.deepEqual(await (await relayOn(pool, CLUSTER)).drain(), ['1! 2 3', 'x y', '4', 'abort', '5']);
});

postgresTest('a request has at most 100 controls', async (t) => {
  const pool = await installedPool(t);
  await pool.query("select phxqueue.abort('orders', gen_random_uuid()) from generate_series(1, 101)");
  const batches = await (await relayOn(pool, CLUSTER)).drain();
  t.deepEqual(
    batches.map((batch) => batch.split(' ').length),
    [100, 1],
  );
});

for (const encoding of ['UTF8', 'LATIN1']) {
  postgresTest(`a send carries an abort that is far behind it, whatever its texts are, in ${encoding}`, async (t) => {
    const pool = await installedPool(t, await newDatabase(encoding));
    const odd = { dedupId: '€\0\\u0041"', key: '🐢' };
    await outbox.send(pool, 'orders', 1, { headers: { a: '\0€' }, dedupId: 'é\\' });
    await outbox.send(pool, 'orders', 2, odd);
    await outbox.send(pool, 'orders', 3, { dedupId: odd.dedupId });
    await pool.query(`insert into phxqueue.outbox (queue, message) values ('orders', 'null')`);
    await pool.query("select phxqueue.abort('orders', dedup_id => $1)", ['é\\']);
    await outbox.abort(pool, 'orders', odd, { reason: '€\0\\u' });
    const relay = await relayOn(pool, CLUSTER);
    const messages = (await relay.next(4))?.messages ?? [];
    like(t, messages.slice(0, 2), [
      { row: { abort: { reason: undefined } } },
      { row: { abort: { reason: '€\0\\u' } } },
    ]);
    t.deepEqual([messages[2]?.row?.abort, messages[3]], [undefined, null]);
  });
}

postgresTest('a send that is repeated carries an abort that has committed meanwhile', async (t) => {
  const pool = await installedPool(t);
  const order = await outbox.send(pool, 'orders', 1);
  const relay = await relayOn(pool, CLUSTER);
  like(t, await relay.next(), { messages: [{ row: undefined }] });
  await outbox.abort(pool, 'orders', order);
  t.deepEqual(await relay.drain(), ['1!', 'abort']);
});

for (const [relay, cluster, end] of [
  ['an older relay', undefined, []],
  ['a relay with older nodes', {}, ['waits: controls']],
] as const) {
  postgresTest(`${relay} leaves the controls and what depends on them, and sends the rest`, async (t) => {
    const pool = await installedPool(t);
    const send = (body: number, options = {}) => outbox.send(pool, 'orders', body, options);
    await outbox.abort(pool, 'orders', await send(1, { key: 'a' }));
    await send(2, { key: 'a' });
    await outbox.abort(pool, 'orders', await send(3, { key: 'b' }), { group: 'mail' });
    await send(4, { key: 'b' });
    await send(5, { dedupId: 'c' });
    await outbox.signal(pool, 'orders', { dedupId: 'c' }, 'x');
    await send(6, { dedupId: 'c' });
    await send(7);
    t.deepEqual(await (await relayOn(pool, cluster)).drain(), ['2 5 7', ...end]);
    t.is(await countRows(pool, 'phxqueue.waiting_queues()'), 0, 'an older relay does not poll for those rows');
    like(t, await outbox.status(pool), [{ waiting: 7, failed: 0 }]);
    t.deepEqual(await (await relayOn(pool, CLUSTER)).drain(), ['1! 3! 4', 'abort abort x', '6']);
  });
}

postgresTest('a send no longer waits once an operator has deleted its abort', async (t) => {
  const pool = await installedPool(t);
  await outbox.abort(pool, 'orders', await outbox.send(pool, 'orders', 1));
  const older = await relayOn(pool);
  t.deepEqual(await older.drain(), []);
  await pool.query('delete from phxqueue.outbox where action is not null');
  t.deepEqual(await older.drain(), ['1']);
});

postgresTest('after a restore, an older relay stops before an aborted send and before a control', async (t) => {
  const pool = await installedPool(t);
  const relay = await relayOn(pool, CLUSTER);
  await outbox.send(pool, 'orders', 1);
  const order = await outbox.send(pool, 'orders', 2);
  await outbox.send(pool, 'orders', 3);
  await relay.drain();
  await outbox.abort(pool, 'orders', order);
  await relay.drain();
  await outbox.send(pool, 'orders', 5);
  const older = await relayOn(pool);
  for (const [through, body, stop] of [
    [2, '3', 3],
    [0, '1', 1],
  ] as const) {
    await older.call('rewind', 1, through);
    const batch = await older.next();
    like(t, batch, { messages: [{ body, row: undefined }] });
    if (batch !== null) await older.confirm(batch);
    await t.throwsAsync(older.next(), { message: /wait behind an abort or a signal.*0\.8\.0/ });
    t.is(await countRows(pool, `phxqueue.sources where sent_through = ${stop}`), 1);
  }
  await older.call('delete_sent', 'orders', 0);
  t.deepEqual(await (await relayOn(pool, {})).drain(), ['waits: queue']);
  t.deepEqual(await (await relayOn(pool, CLUSTER)).drain(), ['2! 3', 'abort', '5']);
});

postgresTest('controls that an older relay sets aside and takes back stay controls', async (t) => {
  const pool = await installedPool(t);
  await outbox.signal(pool, 'orders', await outbox.send(pool, 'orders', 1), 'numbered');
  await (await relayOn(pool, CLUSTER)).next();
  await outbox.abort(pool, 'orders', await outbox.send(pool, 'orders', 2));
  const older = await relayOn(pool);
  t.is(await older.call('fail_queue', 'orders', 'queue_not_found', 'gone'), '4');
  t.is(await outbox.retry(pool, 'orders'), 4);
  t.deepEqual(await older.drain(), ['1']);
  t.deepEqual(await (await relayOn(pool, CLUSTER)).drain(), ['2!', 'numbered abort']);
});

postgresTest('a new relay takes the lease from an older one, during whose lease controls are refused', async (t) => {
  const pool = await installedPool(t);
  const older = await relayOn(pool);
  const tx = await begin(t, pool);
  const problem = /the active relay cannot send aborts and signals/;
  await t.throwsAsync(outbox.abort(tx, 'orders', { dedupId: 'a' }), { code: 'upgrade_required', message: problem });
  await t.throwsAsync(outbox.signal(tx, 'orders', { dedupId: 'a' }, 'x'), { code: 'upgrade_required' });
  await t.throwsAsync(pool.query("select phxqueue.abort('orders', dedup_id => 'a')"), {
    code: '55000',
    message: problem,
  });
  await pool.query("update phxqueue.relay set renewed_at = now() - interval '6 s'");
  await outbox.abort(pool, 'orders', { dedupId: 'a' });
  t.true(await older.holdLease());
  t.true(await older.call('hold_lease', randomUUID(), 5));
  t.false(await older.holdLease());
  t.false(await older.call('hold_lease', randomUUID(), 5));
  await outbox.abort(tx, 'orders', { dedupId: 'a' });
  await tx.query('commit');
  t.is(await countRows(pool, 'phxqueue.outbox'), 2);
});

postgresTest('the roles of release 0.7.0 keep working through a migration, and may use controls', async (t) => {
  const database = await newDatabase();
  const admin = openPool(t, database);
  await admin.query(`${releasedSchema('0.7.0')}; create role shop; create role courier;
    grant usage on schema phxqueue to shop, courier; grant insert on phxqueue.outbox to shop;
    grant select, insert, update, delete on all tables in schema phxqueue to courier;
    alter default privileges revoke execute on functions from public`);
  const shop = openPool(t, database, { options: '-c role=shop' });
  const courier = openPool(t, database, { options: '-c role=courier' });
  await t.throwsAsync(outbox.abort(shop, 'orders', { dedupId: 'a' }), { message: /call outbox\.install/ });
  const older = await relayOn(courier);
  const sent: string[] = [];
  const sendAndRelay = async (): Promise<void> => {
    await outbox.send(shop, 'orders', sent.length);
    sent.push(...(await older.drain()));
  };
  await sendAndRelay();
  const migration = outbox.install(admin);
  for (let round = 0; round < 20; round += 1) await sendAndRelay();
  await migration;
  await sendAndRelay();
  t.deepEqual(sent.map(Number), [...Array(22).keys()]);

  const relay = await relayOn(courier, CLUSTER);
  t.regex((await relay.call<{ name: string }>('identify')).name, /^test_\d+ on 127\.0\.0\.1 port \d+$/);
  await outbox.abort(shop, 'orders', await outbox.send(shop, 'orders', 1));
  await shop.query("select phxqueue.signal('orders', dedup_id => 'a', name => 'x')");
  t.deepEqual(await relay.drain(), ['1!', 'abort x']);

  // A script may grant the rights on the old tables again, after a restore of the database.
  await admin.query(
    'revoke all on phxqueue.identity, phxqueue.verdicts, phxqueue.aborts, phxqueue.aborted_sends from courier',
  );
  t.is(await relay.call('identify'), null);
  await outbox.abort(shop, 'orders', await outbox.send(shop, 'orders', 2));
  await outbox.send(shop, 'orders', 3);
  t.deepEqual(await (await relayOn(courier)).drain(), ['3']);
});

postgresTest('what is known about a row is deleted with the row, or with its source', async (t) => {
  const pool = await installedPool(t);
  const relay = await relayOn(pool, CLUSTER);
  const relayAbortedSend = async (): Promise<void> => {
    await outbox.abort(pool, 'orders', await outbox.send(pool, 'orders', 1));
    for (const verdict of ['stored', 'aborted_unstarted']) {
      const { source, previous, first } = (await relay.next()) ?? {};
      await relay.call('record_results', relay.id, source, previous, first, JSON.stringify([{ verdict }]), true);
    }
  };
  const countsAfterCleaning = async (): Promise<number[]> => {
    t.false(await relay.call('delete_verdicts', 'orders'));
    return Promise.all(['verdicts', 'aborts', 'aborted_sends'].map((table) => countRows(pool, `phxqueue.${table}`)));
  };
  await relayAbortedSend();
  await relay.call('delete_sent', 'orders', 0);
  await relayAbortedSend();
  t.deepEqual(await countsAfterCleaning(), [2, 1, 1]);
  await pool.query('delete from phxqueue.sent; delete from phxqueue.sources');
  t.deepEqual(await countsAfterCleaning(), [0, 0, 0]);
});

postgresTest(
  'a forbidden abort is set aside only by the active relay, and a signal that turns late is reported',
  async (t) => {
    const pool = await installedPool(t);
    const relay = await relayOn(pool, CLUSTER);
    await outbox.signal(pool, 'orders', { dedupId: 'a' }, 'paid');
    await outbox.abort(pool, 'orders', { dedupId: 'a' });
    const answer = async (id: string, ...verdicts: string[]): Promise<unknown> => {
      const { source, previous, first } = (await relay.next()) ?? {};
      const results = JSON.stringify(verdicts.map((verdict) => ({ verdict, detail: 'needs control' })));
      return relay.call('record_results', id, source, previous, first, results, true);
    };
    t.deepEqual(await answer(randomUUID(), 'timely', 'forbidden'), []);
    like(t, await outbox.status(pool), [{ waiting: 2, failed: 0 }]);
    like(t, await answer(relay.id, 'timely', 'forbidden'), [{ code: 'abort_forbidden' }]);
    like(t, await outbox.failed(pool), [{ error: 'the abort of row 2 had no effect: needs control' }]);
    await relay.call('rewind', 1, 0);
    like(t, await answer(relay.id, 'late'), [{ code: 'signal_late' }]);
    await relay.call('rewind', 1, 0);
    like(t, await relay.next(), { controls: [{ verdict: 'timely' }] });
  },
);
