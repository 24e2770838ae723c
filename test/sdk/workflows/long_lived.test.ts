// Runs workflows that continue as new: many subscriptions under faults, and one long conversation.
import { spawn } from 'node:child_process';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { startChats } from '../../../examples/workflows/conversation.js';
import { ServeCluster } from '../../../harness/serve_cluster.js';
import { SupervisedProgram } from '../../../harness/shop.js';
import { SIGNAL_IDS_KEPT } from '../../../src/ts/common/api_limits.js';
import { startServer } from '../../../src/ts/testing.js';
import { fullPostgresTest, installedPool, newDatabase } from '../../postgres/fixture.js';
import { Random } from '../../sim/random.js';
import { SEED } from '../../support/seeded.js';
import { fullTest } from '../../support/tiers.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';
import { gate, open, range } from '../client/fixture.js';
import { tcpProxy } from '../stream/tcp_proxy.js';

const WORKER = fileURLToPath(new URL('./subscription_worker.js', import.meta.url));
const SUBSCRIPTIONS = 1_000;
/** This many subscriptions are open at a time. Each is cancelled up to `DELAY_MS_MAX` after one of its first months. */
const OPEN_SUBSCRIPTIONS = 200;
const MONTHS = [0, 1, 1, 2];
const DELAY_MS_MAX = 1_000;
/** Each round kills a worker, and every second one also kills a node. */
const ROUNDS = 8;
const TURNS = 10_000;
/** The cost of a turn is the mean of this many. */
const SAMPLE_TURNS = 50;
/** The other turns are asked this many at a time, which is faster. */
const BURST_TURNS = 50;

fullPostgresTest(
  'no subscription is billed after its cancellation or twice, while workers and nodes are killed',
  async (t) => {
    t.timeout(10 * TEST_TIMEOUT_MS);
    const database = await newDatabase();
    const pool = await installedPool(t, database);
    await pool.query('create table bookings (plan integer, month integer)');
    const cluster = await ServeCluster.start({ nodes: 3 });
    t.teardown(() => cluster.close());
    const client = await open(t, cluster.urls, { failoverMs: 5_000 });
    const settings = { partitions: 3, leaseMs: 3_000, maxAttempts: 100, backoffMaxMs: 1_000, keepResults: true };
    const plans = await client.createQueue<number, number, number>('plans', settings);
    const start = () =>
      spawn(process.execPath, [WORKER, cluster.urls.join(), database], { stdio: ['pipe', 'ignore', 'ignore'] });
    const workers = range(2).map(() => new SupervisedProgram(start).start());
    t.teardown(async () => void (await Promise.all(workers.map((worker) => worker.stop()))));

    const random = new Random(SEED);
    const cancelled: { plan: number; id: string; months_max: number }[] = [];
    const booked = new Map<number, number[]>();
    async function readBookings(): Promise<void> {
      const select = 'select plan, array_agg(month order by month) as months from bookings group by plan';
      for (const { plan, months } of (await pool.query(select)).rows) booked.set(plan, months);
    }
    async function watchBookings(): Promise<void> {
      while (!pool.ending && cancelled.length < SUBSCRIPTIONS) await readBookings().then(() => delay(200));
    }
    let next_plan = 0;
    async function subscribeAndCancel(): Promise<void> {
      for (let plan = next_plan++; plan < SUBSCRIPTIONS; plan = next_plan++) {
        const { id } = await plans.send(plan);
        const month = random.pick(MONTHS);
        await until(`plan ${plan} is billed`, () => (booked.get(plan)?.length ?? 0) >= month, 100);
        await delay(random.between(0, DELAY_MS_MAX));
        await plans.signal(id, 'cancel');
        // The journal shows whose waits had ended when the cancellation was confirmed, or a moment later.
        const { generation = 0, steps = [] } = (await plans.get(id)).groups[0] ?? {};
        const has_timed_out = steps.some(({ name, value }) => name === 'month' && value === undefined);
        cancelled.push({ plan, id, months_max: generation + Number(has_timed_out) });
      }
    }
    async function kill(): Promise<void> {
      for (const round of range(ROUNDS)) {
        await until(`round ${round} is due`, () => cancelled.length > ((round + 0.5) * SUBSCRIPTIONS) / ROUNDS, 100);
        workers[round % 2]?.kill();
        if (round % 2 === 1) continue;
        const node = cluster.node(round % 3);
        await node.kill();
        await node.start().ready();
      }
    }
    await Promise.all([kill(), watchBookings(), ...range(OPEN_SUBSCRIPTIONS).map(subscribeAndCancel)]);

    const results = await Promise.all(cancelled.map(({ id }) => plans.result(id, { timeoutMs: TEST_TIMEOUT_MS })));
    await readBookings();
    const all = cancelled.map(({ plan, months_max }, at) => ({
      plan,
      months_max,
      billed: results[at] ?? 0,
      months: booked.get(plan) ?? [],
    }));
    t.log(`${all.reduce((sum, { months }) => sum + months.length, 0)} months are booked`);
    t.deepEqual(
      all.filter(({ billed, months_max }) => billed > months_max),
      [],
      'months after the cancellation',
    );
    const isBookedOnce = ({ billed, months }: (typeof all)[number]) =>
      `${months}` === `${range(billed).map((n) => n + 1)}`;
    t.deepEqual(
      all.filter((each) => !isBookedOnce(each)),
      [],
      'months that are not booked exactly once',
    );
    t.true(
      all.some(({ billed }) => billed >= 2),
      'some subscriptions have lasted for months',
    );
  },
);

fullTest(
  'turn 10,000 of a conversation takes the requests and bytes of turn 100, and the memory of turn 1,000, within a factor of 1.5',
  async (t) => {
    t.timeout(10 * TEST_TIMEOUT_MS);
    const server = await startServer();
    t.teardown(server.stop);
    const wire = await tcpProxy(t, server.url);
    wire.download_bytes = Number.MAX_SAFE_INTEGER;
    let [shown, answered] = [0, { turns: 0, ...gate() }];
    const show = async (): Promise<void> => (++shown === answered.turns ? answered.open() : undefined);
    const assistant = { answer: async (question: string) => question, show };
    const { name } = await startChats(await open(t, wire.url), assistant);
    const chats = (await open(t, server.url)).queue(name);
    const { id } = await chats.send({ user: 'ada' });

    let turn = 0;
    /** Asks up to `burst` questions at once, and waits for their answers. */
    async function talkUntil(last_turn: number, burst: number): Promise<void> {
      while (turn < last_turn) {
        const turns = range(Math.min(burst, last_turn - turn)).map(() => turn++);
        answered = { turns: turn, ...gate() };
        const ask = (each: number) =>
          chats.signal(id, 'question', String(each).padStart(100), { id: `request-${each}` });
        await Promise.all([answered.opened, ...turns.map(ask)]);
      }
    }
    async function measure(last_turn: number): Promise<Record<'requests' | 'bytes' | 'memory', number>> {
      await talkUntil(last_turn - SAMPLE_TURNS, BURST_TURNS);
      const read = () => ({
        requests: wire.opcodes.length + wire.requests.length,
        bytes: -wire.download_bytes,
        ms: performance.now(),
      });
      const before = read();
      await talkUntil(last_turn, 1);
      const after = read();
      const perTurn = (field: keyof typeof after): number => (after[field] - before[field]) / SAMPLE_TURNS;
      const metrics = await (await fetch(`${server.url}/metrics`)).text();
      const memory = Number(/^phxqueue_queue_memory_bytes\{.*\} (\S+)/m.exec(metrics)?.[1]);
      const cost = { requests: perTurn('requests'), bytes: perTurn('bytes'), memory };
      t.log(`turn ${last_turn}: ${JSON.stringify(cost)}, ${perTurn('ms').toFixed(1)} ms`);
      return cost;
    }
    // The state grows until it has the last 1,000 ids of signals.
    const [early, grown, late] = [await measure(100), await measure(SIGNAL_IDS_KEPT), await measure(TURNS)];
    t.true(late.requests <= 1.5 * early.requests, 'the requests of the worker');
    t.true(late.bytes <= 1.5 * early.bytes, 'the bytes that the worker receives');
    t.true(late.memory <= 1.5 * grown.memory, "the memory of the queue's state");
  },
);
