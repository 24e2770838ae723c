// Runs workflows that continue as new: many subscriptions under faults, and one long conversation.
import { spawn } from 'node:child_process';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import test from 'ava';
import { startChats } from '../../../../../examples/workflows/conversation.js';
import { ServeCluster } from '../../../../../harness/serve_cluster.js';
import { SupervisedProgram } from '../../../../../harness/shop.js';
import { SIGNAL_IDS_KEPT } from '../../../../../src/ts/common/queue_api/api_limits.js';
import { ENDED_LEASES_MAX, STATE_WEIGHTS } from '../../../../../src/ts/store/queue/limits.js';
import { REF_BYTES } from '../../../../../src/ts/store/queue/tables/message_ref.js';
import { installedPool, newDatabase, serialPostgresTest } from '../../../../postgres/fixture.js';
import { gate, open, range } from '../../../../sdk/client/fixture.js';
import { tcpProxy } from '../../../../sdk/stream/tcp_proxy.js';
import { Random } from '../../../../support/random.js';
import { SEED } from '../../../../support/seeded.js';
import { TEST_TIMEOUT_MS, until } from '../../../../support/waiting.js';

const WORKER = fileURLToPath(new URL('../subscription_worker.js', import.meta.url));
const SUBSCRIPTIONS = 1_000;
/** This many subscriptions are open at a time. Each is cancelled up to `DELAY_MS_MAX` after one of its first months. */
const OPEN_SUBSCRIPTIONS = 200;
const MONTHS = [0, 1, 1, 2];
const DELAY_MS_MAX = 1_000;
/** Each round kills a worker, and every second one also kills a node. */
const ROUNDS = 8;
const TURNS = 10_000;
/** The cost of a turn is the mean of this many. */
const SAMPLE_TURNS = 80;
/** To answer repeated requests, a message remembers the ids of its last signals, and a group the ends of its last leases. */
const REMEMBERED_BYTES_MAX = SIGNAL_IDS_KEPT * REF_BYTES + ENDED_LEASES_MAX * STATE_WEIGHTS.ended_lease;

interface Conversation {
  readonly id: string;
  turns: number;
}

serialPostgresTest(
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
    const cancelled: { plan: number; id: string; months_max: number; is_billing: boolean }[] = [];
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
        cancelled.push({ plan, id, months_max: generation + Number(has_timed_out), is_billing: has_timed_out });
      }
    }
    async function kill(): Promise<void> {
      for (const round of range(ROUNDS)) {
        await until(`round ${round} is due`, () => cancelled.length > ((round + 0.5) * SUBSCRIPTIONS) / ROUNDS, 100);
        t.timeout(10 * TEST_TIMEOUT_MS);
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
    const during_bills = cancelled.filter(({ is_billing }) => is_billing).length;
    const by_months = range(Math.max(...results.map(Number)) + 1).map((n) => all.filter(({ billed }) => billed === n));
    t.log(
      `${during_bills} were cancelled during a bill; by their months from 0: ${by_months.map(({ length }) => length)}`,
    );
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
      'some subscriptions have been billed after a wait',
    );
    t.true(during_bills > 0, 'some cancellations have come during a bill');
    t.true(during_bills < SUBSCRIPTIONS, 'some cancellations have come before or during a wait');
  },
);

test.serial(
  'turn 10,000 of a conversation takes the requests, bytes and state of turn 100 within a factor of 1.5, apart from two bounded tables',
  async (t) => {
    const cluster = await ServeCluster.start({ nodes: 1 });
    t.teardown(() => cluster.close());
    const [url = ''] = cluster.urls;
    const wire = await tcpProxy(t, url);
    wire.download_bytes = Number.MAX_SAFE_INTEGER;
    let answered = gate();
    const assistant = { answer: async (question: string) => question, show: async () => answered.open() };
    const { name } = await startChats(await open(t, wire.url), assistant);
    const chats = (await open(t, url)).queue(name);
    const newChat = async (): Promise<Conversation> => ({ id: (await chats.send({ user: 'ada' })).id, turns: 0 });

    async function talkUntil(chat: Conversation, last_turn: number): Promise<void> {
      for (; chat.turns < last_turn; chat.turns += 1) {
        // Each turn takes several commits in a row, so the whole test lasts for minutes.
        if (chat.turns % SAMPLE_TURNS === 0) t.timeout(TEST_TIMEOUT_MS);
        answered = gate();
        const question = String(chat.turns).padStart(100);
        await Promise.all([answered.opened, chats.signal(chat.id, 'question', question, { id: `id-${chat.turns}` })]);
      }
    }
    async function readCounters() {
      const metrics = await (await fetch(`${url}/metrics`)).text();
      const metric = (name: string): number => Number(RegExp(`^${name}(?:\\{.*\\})? (\\S+)`, 'm').exec(metrics)?.[1]);
      const { user, system } = process.cpuUsage();
      return {
        requests: wire.opcodes.length + wire.requests.length,
        bytes: -wire.download_bytes,
        server_cpu_ms: 1_000 * metric('process_cpu_seconds_total'),
        client_cpu_ms: (user + system) / 1_000,
        state_bytes: metric('phxqueue_queue_memory_bytes'),
        resident_bytes: metric('process_resident_memory_bytes'),
      };
    }
    async function measure(title: string, chat: Conversation, last_turn: number) {
      await talkUntil(chat, last_turn - SAMPLE_TURNS);
      const before = await readCounters();
      await talkUntil(chat, last_turn);
      const cost = await readCounters();
      for (const field of ['requests', 'bytes', 'server_cpu_ms', 'client_cpu_ms'] as const)
        cost[field] = Math.round((100 * (cost[field] - before[field])) / SAMPLE_TURNS) / 100;
      t.log(`turn ${last_turn} of ${title}: ${JSON.stringify(cost)}`);
      return cost;
    }
    const chat = await newChat();
    const early = await measure('the conversation', chat, 100);
    const late = await measure('the conversation', chat, TURNS);
    // The first turns have also paid for compiling the code, so only a later conversation has comparable times.
    await measure('a second one', await newChat(), 100);
    t.true(late.requests <= 1.5 * early.requests, 'the requests of the worker');
    t.true(late.bytes <= 1.5 * early.bytes, 'the bytes that the worker receives');
    t.true(late.state_bytes <= 1.5 * early.state_bytes + REMEMBERED_BYTES_MAX, "the memory of the queue's state");
  },
);
