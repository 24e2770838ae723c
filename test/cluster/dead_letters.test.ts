/**
 * Goal: an item whose retry chain is at its end lies among the dead letters of its store, over the death of the master, and can be
 * looked at, put into its queue again, and dropped. Method: consumers without a handler for it; SDK and tool against real stores.
 */
import test from 'ava';
import { storeTool } from '../../src/ts/cli/store_tool.js';
import { DeadLetters } from '../../src/ts/producer/dead_letter_client.js';
import { Producer } from '../../src/ts/producer/producer.js';
import { PATIENCE_MS, PATIENT_PRODUCER, until } from '../support/patience.js';
import { PATIENT_STORES, prepare, STAYING_MASTERS } from './fixture.js';

const NO_HANDLER = 77;
const ITEMS = 5;
const POLL_MS = 50;
/** So long that no master loses its lease for want of a processor: the tool waits only seconds for another one. */
const LEASE_MS = 4_000;

test.serial(
  'exhausted items are dead letters of their store, whoever leads, until they are redriven or dropped',
  async (t) => {
    const topic = { ...PATIENT_STORES, ...STAYING_MASTERS };
    const { cluster } = await prepare(t, { queues: 2, lease_ms: LEASE_MS, topic });
    await cluster.start();
    const { global_config_path } = cluster;
    const producer = await Producer.open({ global_config_path, ...PATIENT_PRODUCER });
    t.teardown(() => producer.close());
    const letters = new DeadLetters({ global_config_path, failover_wait_ms: PATIENCE_MS });
    t.teardown(() => letters.close());
    const listed = async (count: number) => {
      await until(`there are ${count} letters`, async () => (await letters.list(1)).length === count, POLL_MS);
      return letters.list(1);
    };
    for (let n = 0; n < ITEMS; n += 1) {
      const uin = BigInt(n + 1);
      await producer.enqueue({ topic_id: 1000, pub_id: 1, handle_id: NO_HANDLER, uin, buffer: `item ${n}` });
    }
    const found = await listed(ITEMS);
    t.is(found.length, ITEMS);
    for (const { store_id, consumer_group_id, pub_id, attempts, cursor } of found) {
      t.deepEqual([store_id, consumer_group_id, pub_id, attempts], [1, 1, 1, 1]);
      t.true(cursor >= 1n && cursor <= BigInt(ITEMS));
    }
    const [first, second, ...rest] = found;
    if (first === undefined || second === undefined) return t.fail('there are no letters');

    const killed = await cluster.master();
    await cluster.stores[killed]?.kill();
    t.is((await listed(ITEMS)).length, ITEMS, 'another store leads, and the killed one is not needed');
    cluster.stores[killed]?.start();
    await cluster.storeReady(killed);
    const opened = await letters.show(1, first.letter_id);
    t.regex(Buffer.from(opened?.item.buffer ?? []).toString(), /^item \d$/);
    t.is(opened?.item.meta?.handle_id, NO_HANDLER);
    t.is(await letters.show(1, 999_999n), null);

    t.true(await letters.drop(1, second.letter_id));
    t.false(await letters.drop(1, second.letter_id));
    const placement = await letters.redrive(1, first.letter_id);
    t.true((placement?.cursor ?? 0n) > BigInt(ITEMS), 'a new item');
    const again = await listed(ITEMS - 1);
    t.false(again.some(({ letter_id }) => letter_id === first.letter_id));
    t.true(
      again.some(({ cursor }) => cursor === placement?.cursor),
      'it failed again',
    );

    const lines: string[] = [];
    const output = { print: (line: string) => lines.push(line), printError: (line: string) => lines.push(line) };
    const tool = (...args: string[]): Promise<number> =>
      storeTool(['dead-letters', ...args, '-f', global_config_path], output);
    t.is(await tool('list'), 0);
    t.is(lines.length, ITEMS - 1);
    lines.length = 0;
    t.is(await tool('show', String(rest[0]?.letter_id)), 0);
    t.regex(lines.join('\n'), /handle 77 uin \d, 6 bytes: "item \d"/);
    t.is(await tool('drop', '--all'), 0);
    t.deepEqual(await letters.list(1), []);
    t.is(await tool('drop', String(first.letter_id)), 1);
    t.is(await tool('bury'), 2);
  },
);
