/** For generated queues, every listing gives what a plain filter over all messages gives, whatever the size of its pages. */

import test, { type ExecutionContext } from 'ava';
import { sleep } from '../../../src/ts/common/time/environment.js';
import { decode, encode } from '../../../src/ts/protocol/messages.js';
import { parseMessageId } from '../../../src/ts/protocol/queues/ids.js';
import { LISTED_STATES, OUTCOMES } from '../../../src/ts/protocol/queues/methods.js';
import { StrictOrder } from '../../../src/ts/protocol/queues/strict_order.js';
import { NamedQueues } from '../../../src/ts/store/host/named_queues.js';
import type { ListOptions } from '../../../src/ts/store_client/queues/inspecting/message_pages.js';
import { Random } from '../../support/random.js';
import { SEED } from '../../support/seeded.js';
import { IS_SOAK } from '../../support/tiers.js';
import { startVirtual } from '../../support/virtual_store.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { TOPIC_ID } from '../requests.js';
import { message, receiveAll, sendAll } from './fixture.js';
import { definitionOf } from './schedules/fixture.js';
import { limitsOf, watchBounds } from './small_limits.js';

const QUEUES = IS_SOAK ? 12 : 2;
const ACTIONS = 120;
const PAGE_SIZES = [1, 2, 5, 1_000];
const [KEYS, TENANTS, STEPS, REASONS] = [
  ['', '', 'a', 'b'],
  ['', '', 'x', 'y'],
  ['pack', 'ship'],
  ['declined', 'timed out'],
];
/** A body or a header may have one of these texts. The search for "a" also finds a key. */
const TEXTS = ['', 'A-1001', 'Zoë "Z"'];
const SEARCHES = ['a', 'zOë "', '.'];
const GROUPS = ['default', 'audit'];
const HOUR_MS = 3_600_000;
/** Without `keep_results`, the order of ends between partitions is exact only to 50 ms. */
const PAUSE_MS = 60;
const PAGES_MAX = 1_000;

/** What the generator knows about a message in one group. */
interface Job {
  readonly id: string;
  readonly group: string;
  readonly key: string;
  readonly tenant: string;
  /** The body before its encoding as JSON, the key and the value of the header. */
  readonly texts: readonly string[];
  readonly index: number;
  state: NonNullable<ListOptions['state']>;
  outcome?: ListOptions['outcome'];
  reason?: string;
  waiting_step?: string;
  receipt?: string;
  /** The numbers of the actions that gave it its place in the partition, and that ended it. */
  placed: number;
  ended?: number;
  is_due: boolean;
  /** What the group did to it before it was due. A purge also covers a message that has been aborted. */
  early_ends?: Job['outcome'][];
}

/** Starts two stores with tiny limits, and takes the messages of a queue into every state. */
async function generate(t: ExecutionContext, seed: number, action_count = ACTIONS) {
  const random = new Random(seed);
  const { cluster, clock, store, client, run } = startVirtual(t);
  const limits = limitsOf(() => random.pick([1, 2, 3, 7, Number.POSITIVE_INFINITY]));
  cluster.history_bytes_max = 2 ** 30;
  cluster.createQueues = (_store, options) => {
    const queues = new NamedQueues({ limits, ...options });
    watchBounds(queues, (problem) => cluster.fatal.push(new Error(problem)));
    return queues;
  };
  store.restart();
  cluster.addStore(2);
  const { catalog, leases, admin, status, workflows } = client;
  const settings = { groups: GROUPS, lease_ms: HOUR_MS, max_attempts: 0, keep_results: seed % 2 === 0 };
  const { queue } = await run(
    catalog.createQueue('jobs', { partitions: 1 + (seed % 3), strict_order: StrictOrder.NEVER, ...settings }),
  );
  const jobs: Job[] = [];
  let now = 0;

  const isOpen = ({ state }: Job): boolean => state !== 'dead' && state !== 'settled';
  function end(job: Job, outcome: Job['outcome']): void {
    if (isOpen(job)) Object.assign(job, { state: 'settled', outcome, ended: job.is_due ? now : 0 });
    if (job.ended !== 0) return;
    // A message that is not due comes first, until all groups have aborted it, or all have purged it.
    job.early_ends = [...(job.early_ends ?? []), outcome];
    const copies = jobs.filter(({ id }) => id === job.id);
    if (copies.every(({ early_ends }) => early_ends?.includes(outcome))) for (const copy of copies) copy.ended = now;
  }
  const withJob = (fits: (job: Job) => boolean, act: (job: Job) => Promise<unknown>) => async () => {
    if (jobs.some(fits)) await act(random.pick(jobs.filter(fits)));
  };
  const withLease = (act: (job: Job, receipt: string) => Promise<unknown>) =>
    withJob(
      ({ state }) => state === 'in_flight',
      (job) => act(job, job.receipt ?? ''),
    );
  async function send(): Promise<void> {
    const [key, tenant, is_due] = [random.pick(KEYS), random.pick(TENANTS), random.chance(0.85)];
    const fields = { key, tenant, priority: random.pick([4, 4, 7]), delay_ms: is_due ? 0 : HOUR_MS };
    const [body, value] = [random.pick(TEXTS) + '.'.repeat(random.integer(1, 60)), random.pick(['', ...TEXTS])];
    const json = JSON.stringify(body).replace('ë', random.pick(['ë', '\\u00eb', '\\u00EB']));
    const [headers, texts] = [[{ name: 'a', value: Buffer.from(value) }], [body, key, value]];
    const [id = ''] = await sendAll(client, 'jobs', message(json, { headers, ...fields }));
    const index = parseMessageId(queue, id)?.index ?? 0;
    for (const group of GROUPS)
      jobs.push({ id, group, key, tenant, texts, index, is_due, placed: now, state: is_due ? 'ready' : 'delayed' });
  }
  async function receive(): Promise<void> {
    const group = random.pick(['default', ...GROUPS]);
    for (const { id, receipt } of await client.receive('jobs', { group, max: 3 }))
      Object.assign(jobs.find((job) => job.id === id && job.group === group) ?? {}, { state: 'in_flight', receipt });
  }
  const ack = withLease((job, receipt) => leases.ack('jobs', [receipt]).then(() => end(job, 'acknowledged')));
  const reject = withLease(async (job, receipt) => {
    const reason = random.pick(REASONS);
    await leases.nack('jobs', [receipt], { dead: true, reason });
    Object.assign(job, { state: 'dead', outcome: 'dead_lettered', reason, placed: now, ended: now });
  });
  const actions = [
    ...[send, send, send, send, send, send, receive, receive, receive, receive, ack, ack, reject, reject, reject],
    withLease(async (job, receipt) => {
      await leases.nack('jobs', [receipt], { delay_ms: HOUR_MS });
      job.state = 'delayed';
    }),
    withLease(async (job, receipt) => {
      const name = random.pick(STEPS);
      await workflows.suspend('jobs', { receipt, name, for: 'signal' });
      Object.assign(job, { state: 'delayed', waiting_step: name });
    }),
    withJob(
      ({ state }) => state === 'dead',
      async (job) => {
        if (random.chance(0.5)) return;
        await admin.redrive('jobs', job.group, { ids: [job.id] });
        Object.assign(job, { state: 'ready', outcome: undefined, placed: now });
      },
    ),
    withJob(
      (job) => isOpen(job) && job.state !== 'in_flight',
      async (job) => {
        await status.abort('jobs', job.id, { group: job.group });
        end(job, 'aborted');
      },
    ),
    withJob(
      (job) => isOpen(job) && job.key !== '',
      async ({ group, key, tenant }) => {
        if (random.chance(0.5)) return;
        await admin.purgeMatching('jobs', group, { key, tenant });
        for (const job of jobs) if (job.group === group && job.key === key && job.tenant === tenant) end(job, 'purged');
      },
    ),
  ];
  for (now = 1; now <= action_count; now += 1)
    await run(
      random
        .pick(actions)()
        .then(() => sleep(clock, PAUSE_MS)),
    );
  return { cluster, client, run, jobs, random };
}

/** The plain filter. */
function isSelected(
  job: Job,
  { group, state, outcome, key = '', tenant = '', reason = '', waiting_step, contains = '' }: ListOptions,
): boolean {
  const has_state = job.state === state || (state === 'settled' && job.state === 'dead');
  return (
    job.group === group &&
    has_state &&
    (outcome === undefined || job.outcome === outcome) &&
    (key === '' || job.key === key) &&
    ((key === '' && tenant === '') || job.tenant === tenant) &&
    job.texts.some((text) => text.toLowerCase().includes(contains.toLowerCase())) &&
    (job.reason ?? '').includes(reason) &&
    (waiting_step === undefined || job.waiting_step === waiting_step)
  );
}

/** Every combination of the filters and orders of a listing of messages. */
function combinations(random: Random): ListOptions[] {
  const orders = ['asc', 'desc'] as const;
  const kinds: ListOptions[] = [
    ...LISTED_STATES.map((state) => ({ state })),
    ...REASONS.map((reason) => ({ state: 'dead' as const, reason })),
    ...STEPS.map((waiting_step) => ({ state: 'delayed' as const, waiting_step })),
    ...orders.flatMap((order) =>
      [{}, ...OUTCOMES.map((outcome) => ({ outcome }))].map((each) => ({ state: 'settled' as const, order, ...each })),
    ),
  ];
  const filters = [{}, { key: 'a' }, { tenant: 'x' }, { key: 'b', tenant: 'y' }].flatMap((filter) => [
    filter,
    ...(IS_SOAK || Object.keys(filter).length === 0 ? SEARCHES : [random.pick(SEARCHES)]).map((contains) => ({
      contains,
      ...filter,
    })),
  ]);
  return GROUPS.flatMap((group) => kinds.flatMap((kind) => filters.map((filter) => ({ group, ...kind, ...filter }))));
}

/** Follows the pages of a listing to its end. `read` resolves to a page, and to the start of the next one if there is one. */
async function readAll<Item, Start>(
  limit: number,
  read: (after: Start | undefined) => Promise<readonly [page: readonly Item[], next: Start | undefined]>,
): Promise<Item[]> {
  const items: Item[] = [];
  let after: Start | undefined;
  for (let pages = 0; pages < PAGES_MAX; pages += 1) {
    const [page, next] = await read(after);
    if (page.length > limit) throw new Error(`a page of ${limit} has ${page.length} elements`);
    items.push(...page);
    if (!next) return items;
    after = next;
  }
  throw new Error('the pages do not end');
}

for (let seed = SEED; seed < SEED + QUEUES; seed += 1) {
  test.serial(`the listings of generated queue ${seed - SEED + 1} agree with a plain filter`, async (t) => {
    t.timeout(TEST_TIMEOUT_MS);
    const { client, run, jobs, random } = await generate(t, seed);
    const list = (options: ListOptions, limit: number): Promise<string[]> =>
      run(
        readAll(limit, async (after: string = '') => {
          const { messages, next } = await client.admin.listMessages('jobs', { limit, after, ...options });
          return [messages.map(({ id }) => id), next];
        }),
      );
    for (const group of GROUPS) {
      // One purge ends several messages at once. Any order of those is right, if all listings have the same.
      const finished = await list({ group, state: 'settled' }, 1_000);
      const byEnd = (one: Job, other: Job): number =>
        (one.ended ?? 0) - (other.ended ?? 0) || finished.indexOf(one.id) - finished.indexOf(other.id);
      const byPlace = (one: Job, other: Job): number => one.index - other.index || one.placed - other.placed;
      for (const options of combinations(random).filter((each) => each.group === group)) {
        const selected = jobs
          .filter((job) => isSelected(job, options))
          .sort(options.state === 'settled' ? byEnd : byPlace);
        const expected = (options.order === 'desc' ? selected.reverse() : selected).map(({ id }) => id);
        // A usual run takes one size, and leaves out most listings that must be empty.
        if (!IS_SOAK && expected.length === 0 && random.chance(0.8)) continue;
        for (const limit of IS_SOAK ? PAGE_SIZES : [random.pick(PAGE_SIZES)])
          t.deepEqual(await list(options, limit), expected, JSON.stringify({ limit, ...options }));
      }
      for (const limit of PAGE_SIZES) {
        const tenants = await run(
          readAll(limit, async (after: { ready: number; hash: number } | undefined) => {
            const page = await client.admin.listTenants('jobs', group, { after, limit });
            return [page.tenants, page.has_more ? page.tenants.at(-1) : undefined];
          }),
        );
        const expected = ['x', 'y'].flatMap((name) => {
          const own = jobs.filter((job) => job.group === group && job.tenant === name && job.is_due);
          const [ready, in_flight, delayed] = ['ready', 'in_flight', 'delayed'].map(
            (state) => own.filter((job) => job.state === state).length,
          );
          return ready || in_flight || delayed ? { name, ready, in_flight, delayed } : [];
        });
        const found = tenants.map(({ name, ready, in_flight, delayed }) => ({ name, ready, in_flight, delayed }));
        t.deepEqual(
          found.toSorted((one, other) => one.name.localeCompare(other.name)),
          expected,
        );
        t.true(
          found.every(({ ready }, at) => ready <= (found[at - 1]?.ready ?? ready)),
          'the largest backlog comes first',
        );
      }
    }
  });
}

test.serial('the pages of queues, totals, schedules and waiting sends have every element once, in order', async (t) => {
  const { cluster, client, run } = await generate(t, 3 * SEED + 2, 0);
  const { catalog, schedules, waiting_sends, leases } = client;
  const names = ['a', 'b', 'c', 'd', 'e'];
  for (const name of names) {
    await run(catalog.createQueue(name, { partitions: 2 }));
    await run(
      schedules.put('jobs', name, definitionOf(name, { every_ms: HOUR_MS, message: message(name.repeat(50)) })),
    );
  }
  await run(sendAll(client, 'jobs', ...names.map((key) => message(key, { key }))));
  // Ids ascend with the index of their partition.
  const held = (await run(receiveAll(client, 'jobs', names.length))).sort((one, other) =>
    one.id.localeCompare(other.id),
  );
  // The stores refuse the forwarded messages, so all of them wait.
  const sends = held.flatMap((_, at) => ['a', 'b', 'a'].map((target, number) => ({ target, body: `${at} ${number}` })));
  for (const store of cluster.stores) store.log.refuse('send');
  for (const [at, { receipt }] of held.entries()) {
    const own = sends.slice(3 * at, 3 * at + 3).map(({ target, body }) => ({ queue: target, message: message(body) }));
    t.deepEqual(await run(leases.ack('jobs', [receipt], { sends: [own] })), [null]);
  }

  for (const limit of PAGE_SIZES) {
    const queues = readAll(limit, async (after: string = '') => {
      const page = await catalog.listQueues({ after, limit });
      return [page.queues.map(({ name }) => name), page.next];
    });
    t.deepEqual(await run(queues), [...names, 'jobs']);
    const scheduled = readAll(limit, async (after: string = '') => {
      const page = await schedules.list('jobs', { after, limit });
      return [page.schedules.map(({ name }) => name), page.next];
    });
    t.deepEqual(await run(scheduled), names);
    for (const filter of [{}, { target: 'a' }, { target: 'c' }]) {
      const waiting = readAll(limit, async (after: string = '') => {
        const page = await waiting_sends.list('jobs', { after, limit, ...filter });
        return [
          page.sends.map(({ queue: target, message: { body } }) => ({ target, body: String(Buffer.from(body)) })),
          page.next,
        ];
      });
      t.deepEqual(
        await run(waiting),
        sends.filter(({ target }) => target === (filter.target ?? target)),
      );
    }
  }
  for (const { store_id, addrs, state } of cluster.stores) {
    const totals = readAll(Number.POSITIVE_INFINITY, async (after_queue_uid: number = 0) => {
      const request = encode('TargetRequest', {
        target: { topic_id: TOPIC_ID, store_id },
        is_paged: true,
        after_queue_uid,
      });
      const page = decode(
        'TotalsResponse',
        (await cluster.rpc.call(addrs[0] as (typeof addrs)[0], 'store', 'GetTotals', request)).body,
      );
      return [page.led.flatMap(({ partitions }) => partitions.map(({ queue_id }) => queue_id)), page.last_queue_uid];
    });
    t.deepEqual(
      await run(totals),
      Array.from(state.values(), ({ queue_id }) => queue_id),
    );
  }
});
