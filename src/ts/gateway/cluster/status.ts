/** Combines the status pages of all replicas into the reply of `GET /v1/cluster`. */
import type { Addr } from '../../protocol/messages.js';
import { fetchStatus, type ReplicaStatus, type StoreTarget } from '../../store_client/operator/status.js';
import { healthOf, withProblems } from './health.js';
import type { ClusterJson, NodeJson, StoreJson } from './schemas.js';
import { siteWarnings } from './sites.js';
import { REPORT_TIMEOUT_MS, type Stores, storeTargets } from './stores.js';

/** Asks all replicas at once. It needs no majority, and takes at most `REPORT_TIMEOUT_MS`. */
export async function readCluster(source: Stores): Promise<ClusterJson> {
  const reports = await Promise.all(storeTargets(source).map(readStore));
  const nodes = reports.flatMap((report) => report.nodes);
  const stores = reports.map(({ store }) => store);
  const health = withProblems(
    healthOf(nodes, stores),
    reports.flatMap(({ problems }) => problems),
  );
  return { health, warnings: siteWarnings(nodes), nodes, stores };
}

async function readStore(target: StoreTarget): Promise<{ store: StoreJson; nodes: NodeJson[]; problems: string[] }> {
  const { store_id } = target.ids;
  const { replicas } = await fetchStatus(target, REPORT_TIMEOUT_MS);
  const running = replicas.filter(({ groups }) => groups.length > 0);
  const group_ids = [...(running[0]?.groups.keys() ?? [])];
  const masters = group_ids.map(
    (group) => running.find((each) => each.known_masters[group] === each.own_number)?.own_number ?? null,
  );
  // The replica that is furthest in a Paxos group knows its newest members.
  const newest = group_ids.flatMap((group) => {
    const views = running.flatMap(({ groups }) => groups[group] ?? []);
    return views.sort((a, b) => b.chosen_instance - a.chosen_instance).slice(0, 1);
  });
  const members = newest.flatMap((group) => group.members);
  const nodes = replicas.map((status, index): NodeJson => {
    const replica = status.own_number ?? listedNumber(running, target.addresses[index]);
    const seats = members.filter((member) => member.replica === replica);
    const role = seats.length === 0 ? 'none' : seats.every(({ votes }) => votes) ? 'voter' : 'learner';
    const lags = status.groups.map((own, group) => (newest[group]?.chosen_instance ?? 0) - own.applied_instance);
    return {
      store_id,
      replica,
      site: siteOf(status, replicas),
      role: members.length === 0 || replica === null ? 'unknown' : role,
      leads: masters.filter((master) => master !== null && master === replica).length,
      lag: lags.length === 0 ? null : Math.max(0, ...lags),
      ...ownReport(status),
    };
  });
  const lowest = (field: 'feature_level' | 'feature_level_max'): number | null =>
    running.length === 0 ? null : Math.min(...running.map((each) => each[field]));
  const feature_level_max = running.length === replicas.length ? lowest('feature_level_max') : null;
  const problems = running.flatMap(({ catalog_problem }) => catalog_problem || []);
  return { nodes, problems, store: { store_id, masters, feature_level: lowest('feature_level'), feature_level_max } };
}

/** Finds the number of a replica that did not answer. Its position is no guide: removed members leave gaps. */
function listedNumber(running: readonly ReplicaStatus[], address: Addr | undefined): number | null {
  const listed = running.flatMap(({ peers }) => peers);
  return listed.find(({ host, paxos_port }) => host === address?.ip && paxos_port === address?.paxos_port)?.id ?? null;
}

/** The peers remember the site of a node that does not answer. */
function siteOf({ page, site, address }: ReplicaStatus, replicas: readonly ReplicaStatus[]): string | null {
  const reported = page === null ? replicas.map(({ sites }) => sites[address]).find(Boolean) : site;
  return typeof reported === 'string' && reported !== '' ? reported : null;
}

function ownReport(status: ReplicaStatus): Omit<NodeJson, 'store_id' | 'replica' | 'site' | 'role' | 'leads' | 'lag'> {
  const { address, page, ready, version, engine, log_bytes, free_bytes, total_bytes, low_on_space: full } = status;
  return {
    address,
    state: page === null ? 'unreachable' : ready ? 'ready' : 'not_ready',
    reason: status.error || status.not_ready_reason || null,
    version,
    feature_level_max: status.groups.length === 0 ? null : status.feature_level_max,
    engine,
    disk: log_bytes === null ? null : { log_bytes, free_bytes, total_bytes, full },
    memory: status.memory && memoryJson(status.memory),
  };
}

function memoryJson(memory: NonNullable<ReplicaStatus['memory']>): NodeJson['memory'] {
  const { budget_bytes, state_bytes, state_bytes_max, largest_queue, full_queues } = memory;
  return { budget_bytes, state_bytes, state_bytes_max, largest_queue, full_queues };
}
