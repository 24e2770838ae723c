/** With `strict_order`, a key stays in order through an outage of its handler's service. */
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';
import { deployServe, POLL_MS } from '../deployment.js';
import { range } from '../numbers.js';
import { openQueue } from '../senders.js';

const [ACCOUNTS, OPERATIONS] = [1_000, 20];
/** The bank is down while these operations are sent, which takes a minute. */
const OUTAGE = { from: 5, to: 17, pause_ms: 5_000 };

test('one redrive puts all accounts in order after their bank was down and masters were killed', async (t) => {
  t.timeout(5 * TEST_TIMEOUT_MS);
  const deployment = await deployServe(t);
  const queue = await openQueue(t, deployment.urls, { strictOrder: true, partitions: 4 });
  const booked = range(ACCOUNTS).map((): number[] => []);
  let is_down = false;
  for (const perKey of [1, 10]) {
    (await openQueue(t, deployment.urls)).work(
      ({ key, body }) => {
        if (is_down) throw new Error('the bank is down');
        const operations = booked[Number(key)];
        // Delivery is at least once, so the bank ignores a repetition of its last operation.
        if (operations?.at(-1) !== Number(body)) operations?.push(Number(body));
      },
      { concurrency: 100, perKey, onError: () => undefined },
    );
  }
  const send = (operation: number) =>
    Promise.all(range(ACCOUNTS).map((account) => queue.send(String(operation), { key: String(account) })));
  const killMaster = async (): Promise<void> => {
    const master = await deployment.master();
    await master.kill();
    await deployment.master();
    master.start();
    await deployment.ready();
  };
  const counts = () => queue.group().info();

  for (const operation of range(OPERATIONS)) {
    if (operation === OUTAGE.to)
      await until('all accounts have a dead letter', async () => Number((await counts()).dead) >= ACCOUNTS, POLL_MS);
    is_down = operation >= OUTAGE.from && operation < OUTAGE.to;
    await Promise.all([send(operation), is_down && delay(OUTAGE.pause_ms), operation % 4 === 0 && killMaster()]);
  }
  await Promise.all([queue.redriveDeadLetters({ all: true }), killMaster()]);
  await until('all are booked', async () => (await counts()).acknowledged === ACCOUNTS * OPERATIONS, POLL_MS);

  t.deepEqual([...new Set(booked.map(String))], [String(range(OPERATIONS))]);
  const { deadLettered, dead, blockedKeys } = await counts();
  t.deepEqual([deadLettered, dead, blockedKeys], [ACCOUNTS, 0, 0]);
});
