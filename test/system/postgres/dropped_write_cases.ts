/** A worker whose handler catches an error of the database. */
import type pg from 'pg';
import type { Message } from '../../../src/ts/index.js';
import { inbox } from '../../../src/ts/postgres.js';
import { countRows, installedPool, postgresTest } from '../../postgres/fixture.js';
import { newName, open, SETTINGS } from '../../sdk/client/fixture.js';

/** Declares the tests. `url` is that of the PhxQueue server. */
export function droppedWriteCases(url: string): void {
  postgresTest('a caught duplicate costs an attempt only if it drops the booking', async (t) => {
    const [pool, client] = [await installedPool(t), await open(t, url)];
    await pool.query('create table bookings (name text primary key)');
    const queue = await client.createQueue<string>(newName(), { ...SETTINGS, keepResults: true });
    const [careful, careless] = [await queue.send('careful'), await queue.send('careless')];
    const worker = queue.work(
      inbox.once(pool, async ({ body, attempt }: Message<string>, tx: pg.PoolClient) => {
        const book = () => tx.query('insert into bookings values ($1)', [body]);
        await book();
        if (body === 'careful') {
          await tx.query('savepoint again');
          await book().catch(() => tx.query('rollback to again'));
        } else if (attempt === 1) {
          await book().catch(() => {});
        }
        return attempt;
      }),
      { onError: () => {} },
    );
    t.deepEqual([await queue.result(careful.id), await queue.result(careless.id)], [1, 2]);
    t.is(await countRows(pool, 'bookings'), 2);
    await worker.close();
  });
}
