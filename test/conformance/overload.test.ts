/** What a store refuses that is asked for too much, and what it says of an item that its disk lost; over raw HTTP. */
import { open, readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import test from 'ava';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { answerOf, StoreUnderTest, texts } from './store_under_test.js';

const CONNECTIONS_MAX = 4;

test('-10319 PROPOSE_FAST_REJECT: a connection beyond MaxConnections gets it, and is closed', async (t) => {
  const store = await StoreUnderTest.start({ server_keys: `MaxConnections = ${CONNECTIONS_MAX}` });
  t.teardown(() => store.stop());
  const queue = store.freshQueue();
  const served = await Promise.all(Array.from({ length: CONNECTIONS_MAX }, () => store.connect()));
  for (const connection of served) t.is((await answerOf(connection, 'Get', store.getBody(queue))).result, RetCode.OK);
  const surplus = await store.connect();
  t.is((await answerOf(surplus, 'Get', store.getBody(queue))).result, RetCode.PROPOSE_FAST_REJECT);
  t.is(await surplus.end(), '');
  for (const connection of served) connection.close();
});

test('-10320 GET_ITEM_BY_CURSOR_ID: an item that cannot be read is an error, and no cursor moves', async (t) => {
  const store = await StoreUnderTest.start({ lease_ms: 3_000 });
  t.teardown(() => store.stop());
  const queue = store.freshQueue();
  await store.add(queue, 'sound');
  await store.add(queue, 'the item that the disk loses');
  // What came last is proposed anew after a start, and so is in memory.
  for (let i = 0; i < 20; i += 1) await store.add(queue, String(i));
  const [process] = store.cluster.stores;
  await process?.stop();
  process?.start();
  await store.cluster.storeReady(0);
  // It was read when the store started, and is not in memory now.
  t.true((await flip(store.cluster.storeFolder(0), 'the item that the disk loses')) > 0);
  t.is(await store.getResult(queue), RetCode.GET_ITEM_BY_CURSOR_ID);
  const sound = await store.get(queue, { limit: 1 });
  t.deepEqual(texts(sound), ['sound']);
  t.is(sound.prev_cursor_id, 2n ** 64n - 1n);
});

/** Flips two bits, which no checksum corrects, at each place where a file of the folder holds the text; returns how many there were. */
async function flip(folder: string, text: string): Promise<number> {
  let flipped = 0;
  for (const name of await readdir(folder, { recursive: true })) {
    const path = join(folder, name);
    const bytes = await readFile(path).catch(() => null);
    if (bytes === null) continue;
    for (let at = bytes.indexOf(text); at >= 0; at = bytes.indexOf(text, at + 1)) {
      const file = await open(path, 'r+');
      await file.write(Buffer.from([(bytes[at] ?? 0) ^ 0b11]), 0, 1, at);
      await file.close();
      flipped += 1;
    }
  }
  return flipped;
}
