/** The order in which a group serves its tenants, their limits, and when it forgets them. */
import { deepStrictEqual as equal } from 'node:assert';
import test from 'ava';
import { DEFAULT_PRIORITY } from '../../../../../../src/ts/protocol/queues/limits.js';
import { laneOf, priorityOf, tenantOf } from '../../../../../../src/ts/store/queue/lanes/lane.js';
import { LaneLists } from '../../../../../../src/ts/store/queue/lanes/lane_lists.js';
import { Scheduler, type TenantLimits } from '../../../../../../src/ts/store/queue/lanes/scheduler.js';
import { Tenant } from '../../../../../../src/ts/store/queue/lanes/tenant.js';
import { YIELD_LEASES_MIN } from '../../../../../../src/ts/store/queue/lanes/yielding.js';
import { TENANT_BURST_MS, TENANT_HEAD_START } from '../../../../../../src/ts/store/queue/limits.js';
import { MessageTable } from '../../../../../../src/ts/store/queue/tables/message_table.js';
import { Random } from '../../../../../support/random.js';
import { encoded, upTo } from '../stepped.js';

const NO_LIMITS: TenantLimits = { tenant_concurrency: 0, tenant_rate_per_s: 0 };

interface Job {
  readonly lane: number;
  readonly position: number;
  state: 'blocked' | 'eligible' | 'in_flight' | 'backoff';
  /** For an eligible message that yields: the model's count of leases from which it is due. */
  due?: number | undefined;
}

/** Makes the calls that a group makes for its messages. */
class Driver {
  readonly #lists = new LaneLists(new MessageTable());
  scheduler: Scheduler;
  limits: TenantLimits;
  jobs: Job[] = [];
  #last_position = 0;

  constructor(limits: Partial<TenantLimits> = {}) {
    this.limits = { ...NO_LIMITS, ...limits };
    this.scheduler = new Scheduler(this.#lists, this.limits);
  }

  get tenants(): number[] {
    return Array.from(this.scheduler.tenants(), ({ hash }) => hash);
  }

  add(tenant: number, priority = DEFAULT_PRIORITY, state: 'blocked' | 'eligible' = 'eligible'): Job {
    this.#last_position += 1;
    const job = { lane: laneOf(tenant, priority), position: this.#last_position, state };
    this.jobs.push(job);
    this.#lists.added(job.lane, job.position);
    this.scheduler.count(job.lane, null, 'ready');
    if (state === 'eligible') this.scheduler.offer(job.lane, job.position, true);
    return job;
  }

  /** Null removes the message. */
  move(job: Job, to: Job['state'] | null): void {
    const countOf = (state: Job['state'] | null) => (state === 'blocked' || state === 'eligible' ? 'ready' : state);
    equal(this.scheduler.withdraw(job.lane, job.position), job.state === 'eligible');
    this.scheduler.count(job.lane, countOf(job.state), countOf(to));
    if (to === 'eligible') this.scheduler.offer(job.lane, job.position, false);
    if (to === 'in_flight') this.scheduler.serve(job.lane);
    if (to === null) this.jobs = this.jobs.filter((each) => each !== job);
    else job.state = to;
    job.due = undefined;
  }

  /** Adds, leases and settles one message. */
  run(tenant: number): void {
    const job = this.add(tenant);
    this.move(job, 'in_flight');
    this.move(job, null);
  }

  configure(limits: Partial<TenantLimits>): void {
    this.limits = { ...NO_LIMITS, ...limits };
    this.scheduler.configure(this.limits);
  }

  restore(): void {
    const snapshot = encoded(this.scheduler);
    const yielding = encoded({ encode: (writer) => this.scheduler.encodeYielding(writer) });
    this.scheduler = new Scheduler(this.#lists, this.limits);
    this.scheduler.decode(snapshot, this.#last_position);
    this.scheduler.decodeYielding(yielding);
  }
}

/** Finds the next message by sorting all of them. */
class Model {
  clock_ms = 0;
  readonly #driver: Driver;
  readonly #turns = new Map<number, { served: number; paced_ms: number }>();
  /** By tenant: the count of its own leases when its first message began to yield, or one last stopped. */
  readonly #yielded_at = new Map<number, number>();
  readonly #own_leases = new Map<number, number>();
  #leases = 0;

  constructor(driver: Driver) {
    this.#driver = driver;
  }

  get next(): Job | undefined {
    const candidates = this.#driver.jobs.filter(
      ({ state, lane, due }) => state === 'eligible' && due === undefined && this.hasQuota(lane),
    );
    return candidates.sort(
      (one, other) =>
        priorityOf(other.lane) - priorityOf(one.lane) ||
        this.count(one.lane, 'in_flight') - this.count(other.lane, 'in_flight') ||
        this.#turnOf(one.lane).served - this.#turnOf(other.lane).served ||
        one.position - other.position,
    )[0];
  }

  /** The yielding message that goes before `next`, if there is one. */
  get next_yielding(): Job | undefined {
    const { next } = this;
    const ordinary = this.#driver.jobs.filter(({ state, due }) => state === 'eligible' && due === undefined);
    const yielding = this.#driver.jobs
      .filter(({ due, lane }) => due !== undefined && this.hasQuota(lane))
      .sort((one, other) => (one.due ?? 0) - (other.due ?? 0) || one.position - other.position);
    if (next === undefined) return yielding[0];
    const isDue = (job?: Job): job is Job => job?.due !== undefined && job.due <= this.#leases;
    const alone = yielding.find((job) => !ordinary.some(({ lane }) => tenantOf(lane) === tenantOf(job.lane)));
    if (isDue(alone) && this.#turnOf(alone.lane).served < this.#turnOf(next.lane).served) return alone;
    const tenant = tenantOf(next.lane);
    const own = yielding.find(({ lane }) => tenantOf(lane) === tenant);
    const leases = (this.#own_leases.get(tenant) ?? 0) - (this.#yielded_at.get(tenant) ?? 0);
    return isDue(own) && leases >= YIELD_LEASES_MIN ? own : undefined;
  }

  yieldFor(job: Job, leases: number): void {
    const is_first = !this.#driver.jobs.some(
      ({ lane, due }) => due !== undefined && tenantOf(lane) === tenantOf(job.lane),
    );
    job.due = this.#leases + leases;
    if (is_first) this.restartCount(job);
  }

  /** Call this before a message moves. */
  restartCount({ lane, due }: Job): void {
    if (due !== undefined) this.#yielded_at.set(tenantOf(lane), this.#own_leases.get(tenantOf(lane)) ?? 0);
  }

  count(lane: number, state: Job['state']): number {
    return this.#driver.jobs.filter((job) => tenantOf(job.lane) === tenantOf(lane) && job.state === state).length;
  }

  hasQuota(lane: number): boolean {
    if (tenantOf(lane) === 0) return true;
    const { tenant_concurrency, tenant_rate_per_s } = this.#driver.limits;
    if (tenant_concurrency > 0 && this.count(lane, 'in_flight') >= tenant_concurrency) return false;
    if (tenant_rate_per_s === 0) return true;
    return this.#turnOf(lane).paced_ms + 1_000 / tenant_rate_per_s < this.clock_ms + TENANT_BURST_MS;
  }

  serve(lane: number): void {
    const { tenant_rate_per_s } = this.#driver.limits;
    const { paced_ms } = this.#turnOf(lane);
    this.#leases += 1;
    this.#own_leases.set(tenantOf(lane), (this.#own_leases.get(tenantOf(lane)) ?? 0) + 1);
    this.#turns.set(tenantOf(lane), {
      served: this.#leases,
      paced_ms: tenant_rate_per_s === 0 ? paced_ms : Math.max(paced_ms + 1_000 / tenant_rate_per_s, this.clock_ms),
    });
  }

  /** A tenant that has had no messages counts as served `TENANT_HEAD_START` leases ago, unless it was served since. */
  arrive(lane: number): void {
    const turn = this.#turnOf(lane);
    if (this.#driver.jobs.some((job) => tenantOf(job.lane) === tenantOf(lane))) return;
    this.#turns.set(tenantOf(lane), { ...turn, served: Math.max(turn.served, this.#leases - TENANT_HEAD_START) });
  }

  #turnOf(lane: number) {
    return this.#turns.get(tenantOf(lane)) ?? { served: Number.NEGATIVE_INFINITY, paced_ms: Number.NEGATIVE_INFINITY };
  }
}

type Action = (driver: Driver, model: Model, random: Random) => void;

const arrive: Action = (driver, model, random) => {
  const [tenant, priority] = [random.integer(0, 4), random.pick([3, 4, 4, 4, 5])];
  model.arrive(laneOf(tenant, priority));
  driver.add(tenant, priority, random.chance(0.3) ? 'blocked' : 'eligible');
};

const lease: Action = (driver, model) => {
  const job = model.next_yielding ?? model.next;
  if (job === undefined) return;
  model.restartCount(job);
  driver.move(job, 'in_flight');
  model.serve(job.lane);
};

const startYielding: Action = (driver, model, random) => {
  const job = driver.jobs.find(({ state, due }) => state === 'eligible' && due === undefined && random.chance(0.3));
  if (job === undefined) return;
  const leases = random.integer(1, 4);
  driver.scheduler.yieldFor(job.lane, job.position, leases);
  model.yieldFor(job, leases);
};

const change: Action = (driver, model, random) => {
  if (driver.jobs.length === 0) return;
  const job = random.pick(driver.jobs);
  model.restartCount(job);
  driver.move(job, random.pick([null, null, 'eligible', job.state === 'in_flight' ? 'backoff' : 'blocked']));
};

const wait: Action = (driver, model, random) => {
  model.clock_ms += random.integer(0, 150);
  driver.scheduler.advance(model.clock_ms);
};

const configure: Action = (driver, _model, random) =>
  driver.configure({ tenant_concurrency: random.integer(0, 2), tenant_rate_per_s: random.pick([0, 4]) });

const restore: Action = (driver) => driver.restore();

const purge: Action = (driver, _model, random) => {
  if (!random.chance(0.2)) return;
  driver.scheduler.clear();
  driver.jobs = [];
};

function compare({ scheduler, jobs }: Driver, model: Model): void {
  const { next } = model;
  equal(scheduler.tenant_count, new Set(jobs.map(({ lane }) => tenantOf(lane)).filter(Boolean)).size);
  equal(scheduler.next?.head, next?.position);
  equal(scheduler.nextYielding(false), model.next_yielding?.position);
  equal(
    scheduler.available,
    (model.next_yielding ?? next) === undefined ? 0 : jobs.filter(({ state }) => state === 'eligible').length,
  );
  for (const { lane } of jobs) {
    const is_outranked = next !== undefined && priorityOf(next.lane) > priorityOf(lane);
    equal(scheduler.allows(lane), model.hasQuota(lane) && !is_outranked);
    const { ready, in_flight, backoff } = scheduler.tenantOf(lane) ?? {};
    equal(ready, model.count(lane, 'eligible') + model.count(lane, 'blocked'));
    equal(in_flight, model.count(lane, 'in_flight'));
    equal(backoff, model.count(lane, 'backoff'));
  }
}

test('the next message is the first by priority, messages in flight, last turn and age, within the limits', (t) => {
  const actions = [
    arrive,
    arrive,
    arrive,
    lease,
    lease,
    change,
    change,
    change,
    change,
    startYielding,
    wait,
    configure,
    restore,
    purge,
  ];
  const random = new Random(1);
  const driver = new Driver();
  const model = new Model(driver);
  t.notThrows(() => {
    for (let step = 0; step < 1_500; step += 1) {
      random.pick(actions)(driver, model, random);
      compare(driver, model);
    }
  });
});

test('of two tenants with equal turns, the one whose older message is unblocked goes first', (t) => {
  const driver = new Driver();
  const oldest = driver.add(1, DEFAULT_PRIORITY, 'blocked');
  const other = driver.add(2);
  driver.add(1);
  t.is(driver.scheduler.next?.head, other.position);
  driver.move(oldest, 'eligible');
  t.is(driver.scheduler.next?.head, oldest.position);
});

test('the messages of a lane that are unblocked later go in the order of their positions', (t) => {
  const driver = new Driver();
  const jobs = upTo(3).map(() => driver.add(1, DEFAULT_PRIORITY, 'blocked'));
  for (const job of jobs.toReversed()) driver.move(job, 'eligible');
  for (const job of jobs) {
    t.is(driver.scheduler.next?.head, job.position);
    driver.move(job, 'in_flight');
  }
});

test('a tenant loses its turn when one of its expired leases is revived', (t) => {
  const driver = new Driver();
  const { scheduler } = driver;
  const first = driver.add(1);
  const revived = driver.add(1, DEFAULT_PRIORITY, 'blocked');
  const other = driver.add(2);
  t.is(scheduler.next?.head, first.position);
  scheduler.count(revived.lane, 'ready', 'in_flight');
  t.is(scheduler.next?.head, other.position);
});

test('a new tenant does not go ahead of one that has waited for more than TENANT_HEAD_START leases', (t) => {
  const driver = new Driver();
  driver.run(1);
  const waiting = driver.add(1);
  for (const _ of upTo(TENANT_HEAD_START + 1)) driver.run(2);
  driver.add(3);
  t.is(driver.scheduler.next?.head, waiting.position);
});

test('a tenant at its rate limit continues exactly at the time that the scheduler announces', (t) => {
  const driver = new Driver({ tenant_rate_per_s: 1 });
  const { scheduler } = driver;
  driver.run(1);
  const job = driver.add(1);
  const due_ms = 1_000 - TENANT_BURST_MS + 1;
  t.is(scheduler.next_due_ms, due_ms);
  scheduler.advance(due_ms - 1);
  t.is(scheduler.available, 0);
  scheduler.advance(due_ms);
  t.is(scheduler.next?.head, job.position);
});

test('a tenant without messages has no quota', (t) => {
  t.false(new Driver().scheduler.hasQuota(laneOf(1, DEFAULT_PRIORITY)));
});

test('the retries of messages without a tenant or a priority take no memory in their lane', (t) => {
  const driver = new Driver();
  const job = driver.add(0);
  driver.move(job, 'in_flight');
  driver.move(job, 'eligible');
  t.is(driver.scheduler.next?.unblocked, null);
});

/** Lets a message of each tenant arrive and leave without a lease. */
function visit(driver: Driver, tenants: readonly number[]): void {
  for (const tenant of tenants) driver.move(driver.add(tenant), null);
}

test('an idle tenant is forgotten unless it was served recently', (t) => {
  const driver = new Driver();
  driver.run(1);
  visit(driver, [2, 3]);
  driver.scheduler.advance(0);
  t.deepEqual(driver.tenants, [1]);
});

test('an idle tenant is forgotten once its turn is old and its last lease has left the rate limit', (t) => {
  const driver = new Driver({ tenant_rate_per_s: 1 });
  driver.run(1);
  for (const _ of upTo(TENANT_HEAD_START)) driver.run(0);
  driver.scheduler.advance(999);
  t.deepEqual(driver.tenants, [1, 0]);
  driver.scheduler.advance(1_000);
  t.deepEqual(driver.tenants, [0]);
});

test('a command forgets at most 2,000 idle tenants, and the same ones in whatever order they became idle', (t) => {
  const driver = new Driver();
  visit(driver, upTo(2_001).reverse());
  driver.scheduler.advance(0);
  t.deepEqual(driver.tenants, [2_001]);
});

test('a scheduler asks for a tick once more than TENANT_HEAD_START tenants are idle', (t) => {
  const driver = new Driver();
  visit(driver, upTo(TENANT_HEAD_START));
  t.false(driver.scheduler.hasTooManyIdle(0));
  visit(driver, [TENANT_HEAD_START + 1]);
  t.true(driver.scheduler.hasTooManyIdle(0));
});

test('a scheduler asks for no tick while the rate limit needs its idle tenants', (t) => {
  const driver = new Driver({ tenant_rate_per_s: 1 });
  for (const tenant of upTo(TENANT_HEAD_START + 1)) driver.run(tenant);
  t.false(driver.scheduler.hasTooManyIdle(999));
  t.true(driver.scheduler.hasTooManyIdle(1_000));
});

test('a purge forgets the tenants that have not been served', (t) => {
  const driver = new Driver();
  driver.run(1);
  driver.add(2);
  driver.scheduler.clear();
  t.deepEqual(driver.tenants, [1]);
});

test('a snapshot keeps tenants that fill more than one block', (t) => {
  const hashes = upTo(30_000);
  const tenants = hashes.map((hash) => new Tenant(hash));
  const reader = encoded({ encode: (writer) => Tenant.encodeAll(tenants, tenants.length, writer) });
  t.true(hashes.every((hash) => Tenant.decode(reader, 0).hash === hash));
  t.is(reader.left, 0);
});
