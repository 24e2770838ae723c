/** A database that does not answer. */
import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import type pg from 'pg';
import { assert } from '../../src/ts/errors.js';
import { queryInTime } from '../../src/ts/postgres/connections.js';
import { inbox, outbox } from '../../src/ts/postgres.js';
import { newName, open } from '../sdk/client/fixture.js';
import { until } from '../support/waiting.js';
import { begin, countRows, installedPool, newDatabase, openPool, postgresTest, startRelay } from './fixture.js';

/** Declares the tests. `url` is that of the PhxQueue server. */
export function timeLimitCases(url: string): void {
  postgresTest('the relay, the inbox and the status give up a connection that is never answered', async (t) => {
    const sockets: Socket[] = [];
    const silent = createServer((socket) => sockets.push(socket.on('error', () => undefined).resume()));
    await once(silent.listen(0, '127.0.0.1'), 'listening');
    const pool = openPool(t, `postgres://nobody@127.0.0.1:${(silent.address() as AddressInfo).port}/none`);
    t.teardown(() => {
      silent.close();
      for (const socket of sockets) socket.destroy();
    });
    const client = await open(t, url);
    const queue = await client.createQueue(newName());
    await queue.send(1);
    const [message] = await queue.receive({ waitMs: 10_000 });
    assert(message !== undefined, 'a message is ready');
    const { codes } = startRelay(t, pool, client);
    const calls = [outbox.status(pool), outbox.install(pool), inbox.once(pool, () => undefined)(message)];
    await Promise.all(calls.map((call) => t.throwsAsync(call, { message: /timeout/ })));
    await until('the relay reports the outage', () => codes.length > 0);
    await until('the connections are closed', () => sockets.slice(0, 4).every(({ closed }) => closed));
    t.is(pool.options.connectionTimeoutMillis, undefined);
  });

  postgresTest('a query that is given up also ends in the database', async (t) => {
    const [database, client] = [await newDatabase(), await open(t, url)];
    const [pool, hasty] = [await installedPool(t, database), openPool(t, database, { query_timeout: 500 })];
    const queue = await client.createQueue(newName());
    await queue.send(1);
    const [message] = await queue.receive({ waitMs: 10_000 });
    assert(message !== undefined, 'a message is ready');
    await (await begin(t, pool)).query('lock phxqueue.relay, phxqueue.outbox, phxqueue.inbox');
    const { relay, codes } = startRelay(t, hasty, client);
    await t.throwsAsync(outbox.status(hasty), { message: /timeout/ });
    await t.throwsAsync(inbox.once(hasty, () => undefined)(message), { message: /timeout/ });
    await until('the relay reports the outage', () => codes.length > 0);
    await relay.close();
    const waiting = "pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'";
    await until('no query waits for the lock', async () => (await countRows(pool, waiting)) === 0);
  });

  postgresTest('a query has a time limit with an older pg, which ignores the limit of a single query', async (t) => {
    const client = { query: () => new Promise(() => undefined) } as unknown as pg.PoolClient;
    await t.throwsAsync(queryInTime({ options: {} } as pg.Pool, client, 'select', [], 1), { message: /timeout/ });
  });

  postgresTest('a database that shuts down just as it accepts a connection does not end the process', async (t) => {
    // AuthenticationOk, ReadyForQuery and ErrorResponse arrive in one read.
    const reply = 'R\0\0\0\x08\0\0\0\0Z\0\0\0\x05IE\0\0\0\x0cC57P01\0\0';
    const server = createServer((socket) => socket.on('error', () => undefined).once('data', () => socket.end(reply)));
    await once(server.listen(0, '127.0.0.1'), 'listening');
    t.teardown(() => void server.close());
    const pool = openPool(t, `postgres://nobody@127.0.0.1:${(server.address() as AddressInfo).port}/none`);
    for (const _ of [1, 2]) await t.throwsAsync(outbox.status(pool), { message: /connection error/ });
    t.is(pool.listenerCount('acquire'), 1);
  });
}
