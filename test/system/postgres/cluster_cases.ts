/** Two clusters whose workers share one database. */
import type { ExecutionContext } from 'ava';
import type pg from 'pg';
import { ServeCluster } from '../../../harness/serve_cluster.js';
import type { Client, Message } from '../../../src/ts/index.js';
import { inbox, outbox } from '../../../src/ts/postgres.js';
import { countRows, newDatabase, openPool, postgresTest, receiveOne, releasedSchema } from '../../postgres/fixture.js';
import { problem, proxy } from '../../sdk/client/fake_server.js';
import { newName, open, readyBodies, SETTINGS } from '../../sdk/client/fixture.js';
import { like } from '../../support/like.js';
import { assertEventually, until } from '../../support/waiting.js';

const POST_EMPTY = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{}' };

/** Declares the tests. `url` is that of the PhxQueue server. */
export function clusterCases(url: string): void {
  const [orders, receipts] = [newName(), newName()];
  const forward = (pool: pg.Pool, client: Client) =>
    inbox.once(pool, (message: Message<number>) =>
      message.sendOnAck(client.queue(receipts), message.body, { key: 'a' }),
    );

  /** Handles a new message in a worker that then stops. If it `is_cut_off`, its follow-up stays in the database. */
  async function handleOne(t: ExecutionContext, pool: pg.Pool, cluster: string, number: number, is_cut_off = false) {
    const faulty = await proxy(t, cluster, ({ path }, pass) =>
      is_cut_off && path.endsWith(`${receipts}/messages`) ? problem(409, 'conflict') : pass(),
    );
    const client = await open(t, faulty.url);
    const queue = client.queue<number>(orders);
    await queue.send(number);
    const message = await receiveOne(queue);
    await forward(pool, client)(message);
    const sent = `phxqueue.follow_ups where is_sent and message ->> 'body' = '${number}'`;
    if (!is_cut_off) await until('the follow-up is sent', async () => (await countRows(pool, sent)) === 1);
    await message.ack();
    await client.close();
  }

  postgresTest('a follow-up reaches only its own cluster, also one from before the migration', async (t) => {
    const other = await ServeCluster.start();
    t.teardown(() => other.close());
    const [pool, blue, green] = [openPool(t, await newDatabase()), await open(t, url), await open(t, other.url)];
    for (const client of [blue, green]) for (const name of [orders, receipts]) await client.createQueue(name, SETTINGS);
    await pool.query(releasedSchema('0.4.0'));
    await handleOne(t, pool, url, 1);
    await handleOne(t, pool, url, 2, true);
    await outbox.install(pool);

    await handleOne(t, pool, other.url, 101);
    await handleOne(t, pool, other.url, 102, true);
    await handleOne(t, pool, url, 3);
    await handleOne(t, pool, url, 4, true);
    // This worker's address is switched to the other cluster after it has asked which cluster it has reached.
    const asked = await (await fetch(`${url}/v1/queues/${orders}/cluster`)).json();
    const paths: string[] = [];
    const switching = await proxy(t, other.url, ({ path }, pass) =>
      path.endsWith('/cluster') && paths.push(path) === 1 ? { body: asked } : pass(),
    );
    const switched = await open(t, switching.url);
    switched.queue<number>(orders).work(forward(pool, switched));
    await until('the worker has asked again', () => paths.length > 1);
    // These workers get no message, so they have to ask which cluster they have reached.
    green.queue<number>(orders).work(forward(pool, green));
    await assertEventually(t, () => readyBodies(green.queue(receipts)), [101, 102]);
    // A worker of release 0.4.0 finds the rows of the first cluster alone.
    const { rows } = await pool.query('select phxqueue.next_follow_ups($1, 100) as batch', [receipts]);
    like(t, rows[0].batch, { messages: [{ body: '4' }] });
    blue.queue<number>(orders).work(forward(pool, blue));
    await assertEventually(t, () => readyBodies(blue.queue(receipts)), [1, 2, 3, 4]);
    t.deepEqual(await readyBodies(green.queue(receipts)), [101, 102]);

    // This worker's address is switched between a delivery and its commit.
    await Promise.all([blue, green, switched].map((client) => client.close()));
    const [origin, answers] = [await open(t, url), [] as number[]];
    const moving = await proxy(t, other.url, async ({ path }, pass) => {
      const reply = await pass();
      if (path.endsWith(`${receipts}/messages`)) answers.push(reply.status);
      return reply;
    });
    await origin.queue(orders).send(5);
    const delivery = await (await fetch(`${url}/v1/queues/${orders}/receive`, POST_EMPTY)).json();
    const delivering = await proxy(t, moving.url, ({ path }, pass) =>
      path.endsWith('/receive') ? { body: delivery } : pass(),
    );
    const moved = await open(t, delivering.url);
    await forward(pool, moved)(await receiveOne(moved.queue<number>(orders)));
    await until('the other cluster has answered', () => answers.length > 0);
    t.is(answers[0], 400, 'it refuses the follow-up');
    const [{ source }] = (await pool.query('select source from phxqueue.follow_ups where not is_sent')).rows;
    await t.throwsAsync(moved.queue(receipts).source(source).info(), { message: /another cluster/ });
    await t.throwsAsync(origin.queue(receipts).source(source).delete(), { message: /force/ });
    origin.queue<number>(orders).work(forward(pool, origin));
    await assertEventually(t, () => readyBodies(origin.queue(receipts)), [1, 2, 3, 4, 5]);
  });
}
