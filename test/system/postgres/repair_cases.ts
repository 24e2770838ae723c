/** Runs the repairs of docs/reference/postgres.md, with the code of that page. */
import { readFileSync } from 'node:fs';
import { runInNewContext } from 'node:vm';
import { assert } from '../../../src/ts/errors.js';
import { inbox, outbox } from '../../../src/ts/postgres.js';
import {
  assertNumbers,
  begin,
  countRows,
  installedPool,
  postgresTest,
  receiveOne,
  sendNumbers,
  startRelay,
  untilRelayed,
} from '../../postgres/fixture.js';
import { newName, open, SETTINGS } from '../../sdk/client/fixture.js';
import { assertEventually } from '../../support/waiting.js';

/** The first block of code after a heading. */
function codeUnder(heading: string): string {
  const [, section = ''] = readFileSync('docs/reference/postgres.md', 'utf8').split(`# ${heading}`);
  const code = /```\w+\n(.*?)```/s.exec(section)?.[1];
  assert(code !== undefined, 'the section has code');
  return code;
}

/** Declares the tests. `url` is that of the PhxQueue server. */
export function repairCases(url: string): void {
  postgresTest('a second claim redoes only the chosen messages, and only in the first replay', async (t) => {
    const [pool, client] = [await installedPool(t), await open(t, url)];
    const queue = await client.createQueue<{ id: number }>(newName(), { ...SETTINGS, partitions: 1 });
    const book = 'const book = () => booked.push(message.body.id);';
    const handler = `(async () => { ${book} ${codeUnder('Redo claimed messages')} })()`;
    const tx = await begin(t, pool);
    async function replay(count: number, ...ids: number[]): Promise<number[]> {
      await untilRelayed(pool);
      await queue.group().replay(0);
      const booked: number[] = [];
      for (let at = 0; at < count; at += 1) {
        const message = await receiveOne(client.queue<number>(queue.name));
        await runInNewContext(handler, { inbox, tx, message, booked, redo: new Set(ids) });
        await tx.query('commit');
        await message.ack();
        await tx.query('begin');
      }
      return booked;
    }
    startRelay(t, pool, client);
    for (const id of [1, 2]) await outbox.send(pool, queue, { id });
    t.deepEqual([await replay(2), await replay(2)], [[1, 2], []]);
    // The list may include a message that is still in the backlog.
    for (const id of [3, 4]) await outbox.send(pool, queue, { id });
    t.deepEqual([await replay(4, 2, 3), await replay(4, 2, 3), await replay(4)], [[2, 3, 4], [], []]);
  });

  postgresTest('rows with a mistyped queue arrive in order once their queue is corrected', async (t) => {
    const [pool, client] = [await installedPool(t), await open(t, url)];
    const ledger = await client.createQueue<number>(newName(), SETTINGS);
    const run = (heading: string) => pool.query(codeUnder(heading).replaceAll('ledger', ledger.name));
    await sendNumbers(pool, 'legder', 1, 20);
    const { relay } = startRelay(t, pool, client);
    await assertEventually(t, () => countRows(pool, 'phxqueue.failed'), 20);
    await relay.close();
    await run('Rows that are set aside');
    t.is((await run('Changing from')).rowCount, 1);
    startRelay(t, pool, client);
    await assertEventually(t, async () => (await run('Changing from')).rowCount, 0);
    await assertNumbers(t, ledger, 20);
  });
}
