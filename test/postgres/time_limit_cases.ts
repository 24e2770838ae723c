/** A database that does not answer. */
import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { assert } from '../../src/ts/errors.js';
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
}
