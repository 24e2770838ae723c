/** What membership.test.ts shares with its long cases. */
import type { TargetRole } from '../../../src/ts/paxos/membership/reconfigure.js';
import { IS_SOAK } from '../../support/tiers.js';
import { until } from '../../support/waiting.js';
import { type Cluster, cluster, votes } from '../node_cluster.js';

const GROUPS = IS_SOAK ? 4 : 2;

/**
 * Sends one request to each running replica. Returns whether all groups are done, and the reasons why any groups are
 * not.
 */
export async function requestRole(
  store: Cluster,
  replica: number,
  target: TargetRole,
): Promise<{ done: boolean; reason: string }> {
  const done = new Set<number>();
  const reason = new Set<string>();
  for (const { node } of store.running.values()) {
    for (const [group, outcome] of await node.membership.reconfigure(replica, target)) {
      if (outcome.type === 'done') done.add(group);
      if (outcome.type === 'waits' || outcome.type === 'refused') reason.add(outcome.reason);
    }
  }
  return { done: done.size === store.groups, reason: [...reason].join('; ') };
}

/** Repeats the request until all groups are done. */
export async function setRole(store: Cluster, replica: number, target: TargetRole): Promise<void> {
  await until('the change is done', async () => (await requestRole(store, replica, target)).done);
}

/** Each group's members as replica numbers in the form "voters/learners", such as "123/5". */
export function membersAt(store: Cluster, replica: number): string[] {
  return store.at(replica).node.membership.newest.map(({ members }) => {
    const of = (role: string): string[] =>
      members.flatMap(({ id, role: actual }) => (actual === role ? [String(((id - 1) % 16) + 1)] : [])).sort();
    return `${of('voter').join('')}/${of('learner').join('')}`;
  });
}

/** Waits until every Paxos group on the replicas has these members. */
export async function allHave(store: Cluster, members: string, replicas = [...store.running.keys()]): Promise<void> {
  for (const replica of replicas) {
    await until('all groups have these members', () => membersAt(store, replica).every((found) => found === members));
  }
}

/** Restarts the replicas one at a time, each with `configured` replicas in its configuration. */
export async function rollingRestart(store: Cluster, configured: number, ...replicas: number[]): Promise<void> {
  store.configured = configured;
  for (const replica of replicas) {
    await store.stop(replica);
    await store.propose(`without ${replica}`);
    await store.start(replica);
    await votes(store, replica);
  }
}

/** Starts a store of three voters whose configuration lists `configured` replicas. */
export async function threeVotersOf(
  t: Parameters<typeof cluster>[0],
  configured: number,
  groups = GROUPS,
): Promise<Cluster> {
  const store = await cluster(t, configured);
  store.groups = groups;
  store.configured = 3;
  await store.start(1, 2, 3);
  await store.propose('first');
  await rollingRestart(store, configured, 1, 2, 3);
  return store;
}
