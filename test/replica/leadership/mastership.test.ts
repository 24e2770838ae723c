import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/logger.js';
import { loadGlobalConfig } from '../../../src/ts/config/global_config.js';
import { findStore } from '../../../src/ts/config/server/own_address.js';
import { MastershipKeeper } from '../../../src/ts/replica/leadership/balancer.js';
import { type MastershipRules, mastershipRules } from '../../../src/ts/replica/leadership/preferred_leader.js';
import { mastershipSettings } from '../../../src/ts/store/config/configuration.js';
import { temporaryFolder, topicFile, topicFiles, writeFiles } from '../../config/files.js';

interface Configured {
  readonly topic?: Readonly<Record<string, unknown>>;
  /** Of the three replicas. */
  readonly sites?: readonly string[];
  readonly store_site?: string;
}

/** The rules of a store of three replicas. */
function configured(t: ExecutionContext, { topic, sites, store_site }: Configured, groups = GROUPS): MastershipRules {
  const base = temporaryFolder(t);
  const addrs = [5100, 5200, 5300].map((port, index) => {
    return { ip: '127.0.0.1', port, paxos_port: port + 1, site: sites?.[index] ?? '' };
  });
  const store = { store_id: 1, addrs, preferred_site: store_site ?? '' };
  writeFiles(base, {
    ...topicFiles({ 'topic.conf': topicFile({ topic: { topic_id: 7, handle_ids: [1, 2], ...topic } }) }),
    'store.conf': { stores: [store] },
  });
  const files = loadGlobalConfig('global.conf', { base }).requireTopic('small', { file: '', key: '' });
  return mastershipRules(
    mastershipSettings(files.topic.topic, findStore(files, '127.0.0.1', 5100)?.store ?? null),
    groups,
  );
}

const INTERVAL_MS = 10_000;
const LOOK_MS = 1_000;
const GROUPS = 6;

/** Groups, who leads them, and replica 1 with its keeper. Hand-overs succeed unless a test says otherwise. */
class World {
  now_ms = 0;
  /** By group: the place of its leader. */
  readonly leaders: number[];
  readonly unfit = new Set<number>();
  /** Places whose disks are full. */
  readonly full = new Set<number>();
  readonly handed: string[] = [];
  /** Groups that come back at once. */
  bounces = false;
  drops = new Set<number>();
  rules: MastershipRules = {
    interval_ms: INTERVAL_MS,
    groups_max: GROUPS,
    rank: (group, replica) => (replica === (group % 3) + 1 ? 0 : 2),
  };
  readonly keeper: MastershipKeeper;

  constructor(leaders: readonly number[]) {
    this.leaders = [...leaders];
    this.keeper = new MastershipKeeper({
      log: {
        self: 1,
        groups: GROUPS,
        router: { isDiskFull: (replica) => this.full.has(replica === 'self' ? 1 : replica) },
        mastership: (group) => {
          const master = this.leaders[group] ?? 0;
          if (master === 0) return { role: 'unknown' };
          return master === 1 ? { role: 'master' } : { role: 'follower', master };
        },
      },
      leader_transfers: {
        successors: () => [2, 3].map((replica) => ({ replica, is_eligible: !this.unfit.has(replica) })),
        transfer: (group, replica) => {
          this.handed.push(`${group}>${replica}`);
          if (!this.bounces) this.leaders[group] = replica ?? 0;
          return Promise.resolve(true);
        },
      },
      rules: () => this.rules,
      shouldDrop: (group) => this.drops.has(group),
      now_ms: () => this.now_ms,
      logger: SILENT_LOGGER,
      onHandOver: () => undefined,
    });
  }

  async pass(duration_ms: number): Promise<void> {
    for (let passed_ms = 0; passed_ms < duration_ms; passed_ms += LOOK_MS) {
      this.now_ms += LOOK_MS;
      await this.keeper.look();
    }
  }
}

test('groups that are at home elsewhere are handed over once their homes have been fit for an interval', async (t) => {
  const world = new World([1, 1, 1, 1, 1, 1]);
  await world.pass(INTERVAL_MS - LOOK_MS);
  t.deepEqual(world.handed, []);
  await world.pass(2 * INTERVAL_MS);
  t.deepEqual(world.leaders, [1, 2, 3, 1, 2, 3]);
  t.is(world.handed.length, 4, 'each once');
});

test('a group that has just come is kept for an interval: who gave it away may be about to stop', async (t) => {
  const world = new World([1, 2, 3, 1, 2, 3]);
  await world.pass(3 * INTERVAL_MS - LOOK_MS);
  world.leaders[1] = 1;
  await world.pass(INTERVAL_MS - LOOK_MS);
  t.deepEqual(world.handed, []);
  await world.pass(2 * INTERVAL_MS);
  t.deepEqual(world.handed, ['1>2']);
});

test('a replica that comes and goes gets nothing until it stays', async (t) => {
  const world = new World([1, 1, 1, 1, 1, 1]);
  for (let times = 0; times < 10; times += 1) {
    world.unfit.add(3);
    await world.pass(LOOK_MS);
    world.unfit.delete(3);
    await world.pass(INTERVAL_MS / 2);
  }
  t.deepEqual(world.leaders, [1, 2, 1, 1, 2, 1]);
  await world.pass(2 * INTERVAL_MS);
  t.deepEqual(world.leaders, [1, 2, 3, 1, 2, 3]);
});

test('a group that comes back again and again is left alone for longer each time', async (t) => {
  const world = new World([1, 1, 3, 1, 2, 3]);
  world.bounces = true;
  await world.pass(32 * INTERVAL_MS);
  // After 2 intervals, and then 1, 2, 4, 8, 16 later.
  t.true(world.handed.length >= 4, `${world.handed.length} hand-overs`);
  t.true(world.handed.length <= 6, `${world.handed.length} hand-overs`);
  t.true(world.handed.every((move) => move === '1>2'));
});

test('what the owner does not want here goes to a fit replica, and comes from nowhere else', async (t) => {
  const world = new World([1, 2, 3, 1, 2, 3]);
  world.drops.add(3);
  world.unfit.add(2);
  await world.pass(3 * INTERVAL_MS);
  t.deepEqual(world.leaders, [1, 2, 3, 3, 2, 3]);
});

test('a replica leads no more than its share if others have room, and gives first what is not at home here', async (t) => {
  const world = new World([1, 1, 1, 1, 2, 3]);
  world.rules = { ...world.rules, groups_max: 2, rank: (group, replica) => (group < 2 && replica === 1 ? 0 : 2) };
  await world.pass(3 * INTERVAL_MS);
  t.deepEqual(world.leaders.slice(0, 2), [1, 1]);
  t.deepEqual([...world.leaders].sort(), [1, 1, 2, 2, 3, 3]);
});

test('a share that others have no room for is passed over: no group stays without a master', async (t) => {
  const world = new World([1, 1, 1, 1, 1, 1]);
  world.rules = { ...world.rules, groups_max: 0, rank: () => 2 };
  await world.pass(3 * INTERVAL_MS);
  t.deepEqual(world.leaders, [1, 1, 1, 1, 1, 1]);
});

test('home is the replica group mod n', (t) => {
  const { rank } = configured(t, {});
  t.deepEqual(
    [0, 1, 2, 3, 4, 5].map((group) => [1, 2, 3].filter((replica) => rank(group, replica) === 0)),
    [[1], [2], [3], [1], [2], [3]],
  );
  t.is(rank(0, 2), rank(0, 3), 'all others are alike');
});

test('a preferred site wins: homes are there in turn, and another replica there is better than one elsewhere', (t) => {
  const sites = ['a', 'b', 'b'];
  const ofTopic = (store_preferred_site: string) => ({ topic: { store_preferred_site } });
  for (const where of [{ store_site: 'b' }, ofTopic('b'), { store_site: 'b', ...ofTopic('a') }]) {
    const { rank } = configured(t, { sites, ...where });
    t.deepEqual(
      [1, 2, 3].map((replica) => rank(0, replica)),
      [2, 0, 1],
    );
    t.deepEqual(
      [1, 2, 3].map((replica) => rank(1, replica)),
      [2, 1, 0],
    );
  }
});

test('a preferred site where no replica is counts for nothing', (t) => {
  t.is(configured(t, { sites: ['a', 'b', 'b'], store_site: 'c' }).rank(0, 1), 0);
});

test('the share is of all Paxos groups', (t) => {
  const rules = configured(t, { topic: { store_adjust_max_master_rate: 40 } }, 10);
  t.is(rules.groups_max, 4);
  t.is(rules.interval_ms, 10_000);
});

test('a replica with a full disk hands all groups over at once, even beyond the share of the others', async (t) => {
  const world = new World([1, 2, 3, 1, 2, 3]);
  world.rules = { ...world.rules, groups_max: 2 };
  world.full.add(1);
  await world.pass(LOOK_MS);
  t.deepEqual(world.leaders, [2, 2, 3, 3, 2, 3]);
});

test('a replica with a full disk is handed no group until it has had space for an interval', async (t) => {
  const world = new World([1, 1, 3, 1, 1, 3]);
  world.full.add(2);
  await world.pass(5 * INTERVAL_MS);
  world.full.clear();
  await world.pass(INTERVAL_MS - LOOK_MS);
  t.deepEqual(world.handed, []);
  await world.pass(2 * INTERVAL_MS);
  t.deepEqual(world.leaders, [1, 2, 3, 1, 2, 3]);
});

test('with two full disks the groups go to the third replica, and with three they stay', async (t) => {
  const world = new World([1, 1, 1, 1, 1, 1]);
  for (const replica of [1, 2, 3]) world.full.add(replica);
  await world.pass(5 * INTERVAL_MS);
  t.deepEqual(world.handed, []);
  world.full.delete(3);
  await world.pass(5 * INTERVAL_MS);
  t.deepEqual(world.handed, ['0>3', '1>3', '2>3', '3>3', '4>3', '5>3']);
});

test('a disk that is full again every few seconds attracts no groups', async (t) => {
  const world = new World([1, 2, 3, 1, 2, 3]);
  for (const replica of [1, 3]) world.full.add(replica);
  for (let round = 0; round < 10; round += 1) {
    world.full.add(2);
    await world.pass(LOOK_MS);
    world.full.delete(2);
    await world.pass(3 * LOOK_MS);
  }
  t.deepEqual(world.handed, []);
});

test('a group that comes back to a full disk is handed over once per interval', async (t) => {
  const world = new World([1, 2, 3, 2, 2, 3]);
  world.full.add(1);
  world.bounces = true;
  await world.pass(3 * INTERVAL_MS);
  t.deepEqual(world.handed, ['0>3', '0>3', '0>3']);
});
