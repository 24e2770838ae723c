/** Builds the part of `/status` that stores and lock servers share. Scripts depend on the keys. */
import { packageVersion } from '../common/version.js';
import type { ConfigStats } from '../ops/config_metrics.js';
import type { PaxosNode } from '../paxos/node.js';
import type { LogEngine } from '../wal/engine.js';

/** Returns each Paxos group's master and progress, as this replica sees them. */
function groupStatuses(node: PaxosNode) {
  return Array.from({ length: node.groups }, (_, group) => {
    const mastership = node.mastership(group);
    const master = mastership.role === 'follower' ? mastership.master : node.self;
    const { lease_left_ms, members, checkpoint, first_retained, ...state } = node.status(group);
    return {
      group,
      master: mastership.role === 'unknown' ? null : master,
      lease_left_ms,
      role: state.role,
      ballot: state.ballot,
      chosen_instance: state.chosen_through,
      applied_instance: node.appliedThrough(group),
      checkpoint_instance: checkpoint,
      first_retained_instance: first_retained,
      waiting_proposals: state.waiting,
      feature_level: node.featureLevel(group),
      suspended: state.is_suspended,
      // Nodes of 0.8.0 read a member's number from `place`, which a rolling upgrade therefore needs.
      members: members.map(({ id, place, role, applied_through }) => ({
        id,
        place,
        role,
        applied_through,
        replica: place,
      })),
    };
  });
}

/** Returns the Paxos and log sections of `/status`. */
export function replicaStatus(node: PaxosNode, log: LogEngine): Readonly<Record<string, unknown>> {
  const { connected_peers, sent_bytes, received_bytes, dropped_messages } = node.router.stats();
  return {
    version: packageVersion(),
    replica: node.self,
    replicas: node.replicas,
    votes: node.votes,
    feature_level: Math.min(...node.upgrade.levels),
    feature_level_max: node.upgrade.level_max,
    connected_peers,
    peer_traffic: { sent_bytes, received_bytes, dropped_messages },
    groups: groupStatuses(node),
    log: { engine: log.engine, low_on_space: log.low_on_space, ...log.stats() },
  };
}

/** The outcome of the reloads of a replica's settings. */
export interface ReloadState extends ConfigStats {
  /** Why the last reload was refused, or null if it was applied. */
  readonly refused: string | null;
}

/** Returns the `config` section of `/status`: the load time, reload counts, and why the last reload was refused. */
export function configStatus({ loaded_at_ms, reloads, reload_failures, refused }: ReloadState) {
  return { loaded_at: new Date(loaded_at_ms).toISOString(), reloads, reload_failures, refused };
}
