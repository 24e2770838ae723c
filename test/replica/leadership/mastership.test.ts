/**
 * Tests how leadership of the Paxos groups is spread over the replicas: the rules that the configuration gives, and the
 * balancer that applies them. A replica's share is the most groups that it should lead (`groups_max`). A replica is
 * eligible as a target while it is responsive and nearly caught up.
 */
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { loadGlobalConfig } from '../../../src/ts/config/global_config.js';
import { ownStore } from '../../../src/ts/config/server/own_address.js';
import { LeaderBalancer } from '../../../src/ts/replica/leadership/balancer.js';
import type { MastershipRules } from '../../../src/ts/replica/leadership/preferred_leader.js';
import { settingsOf } from '../../../src/ts/store/from_files.js';
import { leaderRules } from '../../../src/ts/store/host/config/paxos_options.js';
import { temporaryFolder, topicFile, topicFiles, writeFiles } from '../../config/files.js';

interface Configured {
  readonly topic?: Readonly<Record<string, unknown>>;
  /** The sites of the three replicas. */
  readonly sites?: readonly string[];
  readonly store_site?: string;
}

/** Returns the balancing rules of a store with three replicas. */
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
  const own = ownStore(files, { ip: '127.0.0.1', port: 5100, paxos_port: 5101 }, '');
  return leaderRules(settingsOf(files, own.store), groups);
}

const INTERVAL_MS = 10_000;
const POLL_MS = 1_000;
const GROUPS = 6;

/** Simulates the balancer of replica 1 in a cluster of three. `transfers` records each transfer as "group>replica". */
class World {
  now_ms = 0;
  /** By group: the leader's replica number. */
  readonly leaders: number[];
  readonly ineligible = new Set<number>();
  /** The replicas whose disks are full. */
  readonly full = new Set<number>();
  /** The replicas that cannot reach one of the others. */
  readonly cut_off = new Set<number>();
  /** The replicas whose disks are much faster than that of replica 1. */
  faster: number[] = [];
  readonly transfers: string[] = [];
  /** If true, a transferred group returns to replica 1 immediately. */
  bounces = false;
  rules: MastershipRules = {
    interval_ms: INTERVAL_MS,
    groups_max: GROUPS,
    rank: (group, replica) => (replica === (group % 3) + 1 ? 0 : 2),
  };
  readonly balancer: LeaderBalancer;

  constructor(leaders: readonly number[]) {
    this.leaders = [...leaders];
    this.balancer = new LeaderBalancer({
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
      fasterPeers: () => this.faster,
      isUnfit: async (replica) => this.cut_off.has(replica),
      leader_transfers: {
        successors: () => [2, 3].map((replica) => ({ replica, is_eligible: !this.ineligible.has(replica) })),
        transfer: (group, replica) => {
          this.transfers.push(`${group}>${replica}`);
          if (!this.bounces) this.leaders[group] = replica ?? 0;
          return Promise.resolve(true);
        },
      },
      rules: () => this.rules,
      now_ms: () => this.now_ms,
      logger: SILENT_LOGGER,
      onTransfer: () => undefined,
    });
  }

  async pass(duration_ms: number): Promise<void> {
    for (let passed_ms = 0; passed_ms < duration_ms; passed_ms += POLL_MS) {
      this.now_ms += POLL_MS;
      await this.balancer.poll();
    }
  }
}

test('transfers groups to their preferred leaders once those have been eligible for an interval', async (t) => {
  const world = new World([1, 1, 1, 1, 1, 1]);
  await world.pass(INTERVAL_MS - POLL_MS);
  t.deepEqual(world.transfers, []);
  await world.pass(2 * INTERVAL_MS);
  t.deepEqual(world.leaders, [1, 2, 3, 1, 2, 3]);
  t.is(world.transfers.length, 4, 'each group is transferred once');
});

test('keeps a newly received group for an interval, because its previous leader may be shutting down', async (t) => {
  const world = new World([1, 2, 3, 1, 2, 3]);
  await world.pass(3 * INTERVAL_MS - POLL_MS);
  world.leaders[1] = 1;
  await world.pass(INTERVAL_MS - POLL_MS);
  t.deepEqual(world.transfers, []);
  await world.pass(2 * INTERVAL_MS);
  t.deepEqual(world.transfers, ['1>2']);
});

test('transfers nothing to a flapping replica until it is stable', async (t) => {
  const world = new World([1, 1, 1, 1, 1, 1]);
  for (let times = 0; times < 10; times += 1) {
    world.ineligible.add(3);
    await world.pass(POLL_MS);
    world.ineligible.delete(3);
    await world.pass(INTERVAL_MS / 2);
  }
  t.deepEqual(world.leaders, [1, 2, 1, 1, 2, 1]);
  await world.pass(2 * INTERVAL_MS);
  t.deepEqual(world.leaders, [1, 2, 3, 1, 2, 3]);
});

test('backs off exponentially when leadership of a group keeps coming back', async (t) => {
  const world = new World([1, 1, 3, 1, 2, 3]);
  world.bounces = true;
  await world.pass(32 * INTERVAL_MS);
  // The first transfer comes after 2 intervals. The gaps between the following ones are 1, 2, 4, 8 and 16 intervals.
  t.true(world.transfers.length >= 4, `${world.transfers.length} transfers`);
  t.true(world.transfers.length <= 6, `${world.transfers.length} transfers`);
  t.true(world.transfers.every((move) => move === '1>2'));
});

test('sheds groups above its share, starting with those that prefer another leader', async (t) => {
  const world = new World([1, 1, 1, 1, 2, 3]);
  world.rules = { ...world.rules, groups_max: 2, rank: (group, replica) => (group < 2 && replica === 1 ? 0 : 2) };
  await world.pass(3 * INTERVAL_MS);
  t.deepEqual(world.leaders.slice(0, 2), [1, 1]);
  t.deepEqual([...world.leaders].sort(), [1, 1, 2, 2, 3, 3]);
});

test('keeps groups above its share if no other replica has capacity', async (t) => {
  const world = new World([1, 1, 1, 1, 1, 1]);
  world.rules = { ...world.rules, groups_max: 0, rank: () => 2 };
  await world.pass(3 * INTERVAL_MS);
  t.deepEqual(world.leaders, [1, 1, 1, 1, 1, 1]);
});

test('assigns preferred leaders round-robin', (t) => {
  const { rank } = configured(t, {});
  t.deepEqual(
    [0, 1, 2, 3, 4, 5].map((group) => [1, 2, 3].filter((replica) => rank(group, replica) === 0)),
    [[1], [2], [3], [1], [2], [3]],
  );
  t.is(rank(0, 2), rank(0, 3), 'all other replicas rank equally');
});

test('picks preferred leaders from the preferred site, and ranks that site above the others', (t) => {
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

test('ignores a preferred site that has no replica', (t) => {
  t.is(configured(t, { sites: ['a', 'b', 'b'], store_site: 'c' }).rank(0, 1), 0);
});

test('computes the share as a percentage of all Paxos groups', (t) => {
  const rules = configured(t, { topic: { store_adjust_max_master_rate: 40 } }, 10);
  t.is(rules.groups_max, 4);
  t.is(rules.interval_ms, 10_000);
});

test('a replica with a full disk transfers all groups immediately, even beyond the share of its peers', async (t) => {
  const world = new World([1, 2, 3, 1, 2, 3]);
  world.rules = { ...world.rules, groups_max: 2 };
  world.full.add(1);
  await world.pass(POLL_MS);
  t.deepEqual(world.leaders, [2, 2, 3, 3, 2, 3]);
});

test('a replica with a full disk receives no group until it has had space for an interval', async (t) => {
  const world = new World([1, 1, 3, 1, 1, 3]);
  world.full.add(2);
  await world.pass(5 * INTERVAL_MS);
  world.full.clear();
  await world.pass(INTERVAL_MS - POLL_MS);
  t.deepEqual(world.transfers, []);
  await world.pass(2 * INTERVAL_MS);
  t.deepEqual(world.leaders, [1, 2, 3, 1, 2, 3]);
});

test('with two full disks the groups go to the third replica, and with three they stay', async (t) => {
  const world = new World([1, 1, 1, 1, 1, 1]);
  for (const replica of [1, 2, 3]) world.full.add(replica);
  await world.pass(5 * INTERVAL_MS);
  t.deepEqual(world.transfers, []);
  world.full.delete(3);
  await world.pass(5 * INTERVAL_MS);
  t.deepEqual(world.transfers, ['0>3', '1>3', '2>3', '3>3', '4>3', '5>3']);
});

test('a replica whose disk fills up every few seconds receives no groups', async (t) => {
  const world = new World([1, 2, 3, 1, 2, 3]);
  for (const replica of [1, 3]) world.full.add(replica);
  for (let round = 0; round < 10; round += 1) {
    world.full.add(2);
    await world.pass(POLL_MS);
    world.full.delete(2);
    await world.pass(3 * POLL_MS);
  }
  t.deepEqual(world.transfers, []);
});

test('a group that keeps coming back to a replica with a full disk is transferred once per interval', async (t) => {
  const world = new World([1, 2, 3, 2, 2, 3]);
  world.full.add(1);
  world.bounces = true;
  await world.pass(3 * INTERVAL_MS);
  t.deepEqual(world.transfers, ['0>3', '0>3', '0>3']);
});

test('gives no group to a replica behind a cut link until the link is back, unless the disk is full', async (t) => {
  const world = new World([1, 1, 1, 1, 1, 1]);
  world.cut_off.add(2).add(3);
  await world.pass(10 * INTERVAL_MS);
  t.deepEqual(world.transfers, []);
  world.cut_off.delete(3);
  await world.pass(INTERVAL_MS);
  t.deepEqual(world.leaders, [1, 1, 3, 1, 1, 3]);
  world.full.add(1).add(3);
  await world.pass(POLL_MS);
  t.deepEqual(world.leaders, [2, 2, 3, 2, 2, 3]);
});

test('a replica with a slow disk spreads its groups over the faster peers at once', async (t) => {
  const world = new World([1, 2, 3, 1, 2, 3]);
  world.faster = [2, 3];
  await world.pass(POLL_MS);
  t.deepEqual(world.transfers, ['0>2', '3>3']);
});

test('a replica with a slow disk skips an unfit peer, and tries each group once per interval', async (t) => {
  const world = new World([1, 2, 3, 1, 2, 3]);
  world.faster = [2, 3];
  world.cut_off.add(2);
  world.bounces = true;
  await world.pass(INTERVAL_MS);
  t.deepEqual(world.transfers, ['0>3', '3>3']);
});
