/** The deliveries of a rate-limited group in any one second, and on average. */
import test, { type ExecutionContext } from 'ava';
import { sleep } from '../../../../../src/ts/common/time/environment.js';
import { startVirtual } from '../../../../support/virtual_store.js';
import { message, sendAll } from '../../fixture.js';

/** A queue with enough messages for these seconds, after a quiet time. */
async function setUp(t: ExecutionContext, rate_per_s: number, partitions: number, seconds: number) {
  const rig = startVirtual(t);
  const { clock, client, run } = rig;
  await run(client.catalog.createQueue('jobs', { rate_per_s, partitions, lease_ms: 3_600_000 }));
  for (let left = rate_per_s * (seconds + 2); left > 0; left -= 1_000) {
    const batch = Array.from({ length: Math.min(left, 1_000) }, (_, at) => message('a', { key: `${left} ${at}` }));
    await run(sendAll(client, 'jobs', ...batch));
  }
  await clock.advance(3_000);
  const times: number[] = [];
  const receive = async (max: number, wait_ms = 0): Promise<number> => {
    const { length } = await client.receive('jobs', { max, wait_ms });
    times.push(...Array<number>(length).fill(clock.monotonic_ms()));
    return length;
  };
  const checkWindows = (): void => {
    const allowed = Math.floor(1.1 * rate_per_s + 1);
    t.is(
      times.findIndex((at_ms, index) => (times[index + allowed] ?? Infinity) - at_ms < 1_000),
      -1,
    );
  };
  const check = async (): Promise<void> => {
    await clock.advance(1_000 * seconds);
    checkWindows();
    t.true(times.length >= 0.95 * rate_per_s * seconds, `${times.length}`);
  };
  return { times, receive, check, checkWindows, ...rig };
}

for (const partitions of [1, 16]) {
  for (const [rate, seconds] of [
    [1, 40],
    [3, 20],
    [20, 10],
    [5_000, 3],
  ] as const) {
    test(`a worker that waits gets ${rate} in each second from ${partitions} partitions`, async (t) => {
      const { cluster, times, receive, check } = await setUp(t, rate, partitions, seconds);
      const work = async () => {
        while (times.length < rate * seconds) await receive(Math.min(10 * rate, 1_000), 60_000);
      };
      work().catch((error) => cluster.fatal.push(error));
      await check();
    });

    test(`a receiver that polls about once a second gets ${rate} from ${partitions} partitions`, async (t) => {
      const { cluster, clock, receive, check } = await setUp(t, rate, partitions, seconds);
      const poll = async (second: number) => {
        await sleep(clock, 1_000 * second + (second % 2 === 0 ? 4 : 0));
        for (let got = 1, left = rate; got > 0 && left > 0; left -= got) got = await receive(Math.min(left, 1_000));
      };
      for (let second = 0; second < seconds; second += 1) poll(second).catch((error) => cluster.fatal.push(error));
      await check();
    });
  }
}

for (const offsets_ms of [
  [0, 300],
  [0, 450],
  [0, 250, 500, 750],
]) {
  test(`polls at ${offsets_ms.join(', ')} ms of each second get the rate together`, async (t) => {
    const { cluster, clock, receive, check } = await setUp(t, 100, 1, 30);
    for (let second = 0; second < 30; second += 1) {
      for (const offset_ms of offsets_ms) {
        const polling = sleep(clock, 1_000 * second + offset_ms).then(() => receive(1_000));
        polling.catch((error) => cluster.fatal.push(error));
      }
    }
    await check();
  });
}

test('a restart adds nothing to the second of a burst', async (t) => {
  const { store, clock, run, receive, checkWindows } = await setUp(t, 20, 1, 3);
  await run(receive(100));
  store.restart();
  for (let poll = 0; poll < 20; poll += 1) {
    await clock.advance(100);
    await run(receive(100));
  }
  checkWindows();
});
