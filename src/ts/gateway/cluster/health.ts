/** Reduces the state of a cluster to one verdict. The most serious problem gives the reason. */
import { isNearlyFull } from '../../common/disk.js';
import type { GroupLabels } from '../push/push_metrics.js';
import type { ClusterJson, NodeJson, StoreJson } from './schemas.js';

/** The replicas report at slightly different times, so a busy cluster always shows a small lag. */
export const LAG_MAX = 1_000;
const NAMED_RECEIVERS_MAX = 5;

/** `unavailable` means that some requests fail. `degraded` means that a node or a queue needs attention. */
export function healthOf(nodes: readonly NodeJson[], stores: readonly StoreJson[]): ClusterJson['health'] {
  // A removed node may still be listed in the configuration.
  const members = nodes.filter(({ role }) => role !== 'none');
  for (const store of stores) {
    const own = members.filter(({ store_id }) => store_id === store.store_id);
    const outage = outageOf(store, own);
    if (outage === null) continue;
    return { status: 'unavailable', reason: stores.length > 1 ? `Store ${store.store_id}: ${outage}` : outage };
  }
  const full = [...new Set(members.flatMap(({ memory }) => memory?.full_queues ?? []))];
  const queue_problems = full.map((name) => `Queue "${name}" has used up its share of the memory, and refuses sends.`);
  for (const problemOf of NODE_PROBLEMS) {
    const problems = members.flatMap((node) => {
      const problem = problemOf(node);
      // A single node's address may be the path of a local socket.
      return problem === null ? [] : [`${members.length === 1 ? 'The node' : `Node ${node.address}`} ${problem}.`];
    });
    if (problems.length > 0) return { status: 'degraded', reason: [...problems, ...queue_problems].join(' ') };
  }
  if (full.length > 0) return { status: 'degraded', reason: queue_problems.join(' ') };
  return {
    status: 'healthy',
    reason: members.length === 1 ? 'The node is ready.' : `All ${members.length} nodes are ready.`,
  };
}

/** Adds the groups whose push receivers are down to a verdict. */
export function withDownReceivers(health: ClusterJson['health'], down: readonly GroupLabels[]): ClusterJson['health'] {
  const problems = down
    .slice(0, NAMED_RECEIVERS_MAX)
    .map(({ queue, group }) => `The push receiver of group "${group}" of queue "${queue}" is down.`);
  if (down.length > NAMED_RECEIVERS_MAX) problems.push(`In all, ${down.length} push receivers are down.`);
  return withProblems(health, problems);
}

/** Adds sentences about things that need attention to a verdict. */
export function withProblems(health: ClusterJson['health'], problems: readonly string[]): ClusterJson['health'] {
  if (problems.length === 0 || health.status === 'unavailable') return health;
  return {
    status: 'degraded',
    reason: [...(health.status === 'degraded' ? [health.reason] : []), ...problems].join(' '),
  };
}

function outageOf({ masters }: StoreJson, nodes: readonly NodeJson[]): string | null {
  const voters = nodes.filter(({ role }) => role !== 'learner');
  const reachable = voters.filter(({ state }) => state !== 'unreachable');
  const isMajority = (part: readonly NodeJson[]): boolean => 2 * part.length > voters.length;
  const masterless = masters.filter((master) => master === null).length;
  if (masters.length > 0 && masterless === 0) {
    const has_space = isMajority(voters.filter(({ disk }) => disk?.full !== true));
    return has_space ? null : 'Too many disks are full, so new messages are refused. Free some space.';
  }
  if (reachable.length === 0) return 'No node answers.';
  if (!isMajority(reachable)) {
    const missing = voters.filter((node) => !reachable.includes(node)).map(({ address }) => address);
    return `There is no majority: ${missing.length} of ${voters.length} nodes cannot be reached (${missing.join(', ')}).`;
  }
  if (masters.length === 0) return 'The nodes are still reading their logs.';
  return `No master has been elected for ${masterless} of ${masters.length} Paxos groups.`;
}

/** In descending order of seriousness. */
const NODE_PROBLEMS: readonly ((node: NodeJson) => string | null)[] = [
  ({ state }) => (state === 'unreachable' ? 'cannot be reached' : null),
  ({ disk }) => (disk?.full === true ? 'has a full disk' : null),
  ({ state, reason }) => (state === 'not_ready' ? `is not ready: ${reason}` : null),
  ({ lag }) => (lag !== null && lag > LAG_MAX ? `is ${lag} log entries behind` : null),
  ({ disk }) => (isNearlyFull(disk?.free_bytes ?? 0, disk?.total_bytes ?? 0) ? 'has a nearly full disk' : null),
];
