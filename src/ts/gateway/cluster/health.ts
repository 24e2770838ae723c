/** Reduces the state of a cluster to one verdict. The most serious problem gives the reason. */
import { isNearlyFull } from '../../common/files/disk.js';
import { RESUME_ADVICE } from '../../common/queue_api/restore_hold.js';
import type { CheckQueuesResponse, QueueProblem } from '../../protocol/messages.js';
import type { ClusterJson, NodeJson, StoreJson } from './schemas.js';

/** The replicas report at slightly different times, so a busy cluster always shows a small lag. */
export const LAG_MAX = 1_000;
/** The most queues or groups of one kind that get a sentence of their own. */
const NAMED_MAX = 3;
const RECOVERY_ADVICE = 'If they are lost for good, use "phxqueue recover".';

type Health = ClusterJson['health'];
type Masters = Omit<StoreJson, 'time_ahead_ms' | 'held'>;

/** The ids of the stores that refuse some or all requests. */
export function failedStores(nodes: readonly NodeJson[], stores: readonly Masters[]): number[] {
  return stores.filter((store) => outageOf(store, nodes) !== null).map(({ store_id }) => store_id);
}

/**
 * `unavailable` means that some requests fail. `degraded` means that a node or a queue needs attention. The failure of
 * one of `empty_stores` stops no queue.
 */
export function healthOf(
  nodes: readonly NodeJson[],
  stores: readonly Masters[],
  empty_stores: readonly number[] = [],
): Health {
  const harmless: string[] = [];
  for (const store of stores) {
    const outage = outageOf(store, nodes);
    if (outage === null) continue;
    const reason = stores.length > 1 ? `Store ${store.store_id}: ${outage}` : outage;
    if (!empty_stores.includes(store.store_id)) return { status: 'unavailable', reason };
    harmless.push(`${reason} That store has no queues.`);
  }
  const members = nodes.filter((node) => isMember(node) && !empty_stores.includes(node.store_id));
  return withProblems(healthOfMembers(members), harmless);
}

/** Adds the findings of the catalog's master to a verdict. */
export function withQueues(health: Health, found: CheckQueuesResponse): Health {
  const sentences = (problems: readonly QueueProblem[]): string[] => problems.map(({ problem }) => problem);
  if (found.unusable_count === 0 || health.status === 'unavailable') {
    const unfinished = summarize(sentences(found.unfinished), found.unfinished_count, 'queues have such a change');
    return withProblems(health, unfinished);
  }
  const unusable = summarize(sentences(found.unusable), found.unusable_count, 'queues cannot be used');
  return {
    status: 'unavailable',
    reason: [...unusable, ...(health.status === 'degraded' ? [health.reason] : [])].join(' '),
  };
}

/** Describes the push receivers that are down. They belong to other people, so they are no part of the verdict. */
export function webhookWarnings({ down_receivers, down_receiver_count }: CheckQueuesResponse): string[] {
  const sentences = down_receivers.map(
    ({ queue, group }) =>
      `The push receiver of group "${group}" of queue "${queue}" is down. Repair it, or change the group's push URL.`,
  );
  return summarize(sentences, down_receiver_count, 'push receivers are down');
}

/** Describes the addresses among the nodes of one store that reach the same replica as an earlier address. */
export function secondAddresses(nodes: readonly Pick<NodeJson, 'address' | 'replica' | 'state'>[]): string[] {
  const answering = nodes.filter(({ state, replica }) => state !== 'unreachable' && replica !== null);
  return answering.flatMap((node) => {
    const first = answering.find(({ replica }) => replica === node.replica) ?? node;
    return first === node ? [] : `${first.address} and ${node.address} are the same node, which has only one vote.`;
  });
}

/** Describes the restore hold, if a store has one. */
export function restoreHoldProblems(stores: readonly Pick<StoreJson, 'store_id' | 'held'>[]): string[] {
  const held = stores.filter((store) => store.held).map(({ store_id }) => store_id);
  if (held.length === 0) return [];
  const part = held.length === stores.length ? '' : ` in store ${held.join(', ')}`;
  return [`The cluster is held after a restore: it takes sends, but delivers nothing${part}. ${RESUME_ADVICE}`];
}

/** Adds sentences about things that need attention to a verdict. */
export function withProblems(health: Health, problems: readonly string[]): Health {
  if (problems.length === 0 || health.status === 'unavailable') return health;
  return {
    status: 'degraded',
    reason: [...(health.status === 'degraded' ? [health.reason] : []), ...problems].join(' '),
  };
}

function summarize(sentences: readonly string[], count: number, predicate: string): string[] {
  return [...sentences.slice(0, NAMED_MAX), ...(count > NAMED_MAX ? [`In all, ${count} ${predicate}.`] : [])];
}

/** A removed node may still be listed in the configuration. */
function isMember({ role }: NodeJson): boolean {
  return role !== 'none';
}

function healthOfMembers(members: readonly NodeJson[]): Health {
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

function outageOf({ store_id, masters }: Masters, nodes: readonly NodeJson[]): string | null {
  const voters = nodes.filter((node) => node.store_id === store_id && isMember(node) && node.role !== 'learner');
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
    const problem = `${missing.length} of ${voters.length} nodes cannot be reached (${missing.join(', ')})`;
    const needed = Math.floor(voters.length / 2) + 1 - reachable.length;
    return `There is no majority: ${problem}. Start ${needed === 1 ? 'one' : needed} of these nodes. ${RECOVERY_ADVICE}`;
  }
  if (masters.length === 0) return 'The nodes are still reading their logs.';
  return `No master has been elected for ${masterless} of ${masters.length} Paxos groups.`;
}

/** In descending order of seriousness. */
const NODE_PROBLEMS: readonly ((node: NodeJson) => string | null)[] = [
  ({ state }) => (state === 'unreachable' ? 'cannot be reached' : null),
  ({ disk }) => (disk?.full === true ? 'has a full disk: free some space, or enlarge it' : null),
  ({ state, reason }) => (state === 'not_ready' ? `is not ready: ${reason}` : null),
  ({ lag }) => (lag !== null && lag > LAG_MAX ? `is ${lag} log entries behind` : null),
  ({ disk }) =>
    isNearlyFull(disk?.free_bytes ?? 0, disk?.total_bytes ?? 0)
      ? 'has a nearly full disk: free some space, or enlarge it'
      : null,
];
