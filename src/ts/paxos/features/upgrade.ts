import type { Logger } from '../../common/diagnostics/logger.js';
import { PhxError } from '../../errors.js';
import { replicaNumberOf } from '../core/member_ids.js';
import type { Configuration } from '../core/members.js';
import type { ReplicatedLog } from '../replicated_log.js';
import { encodeLevelRecord, type LeveledStateMachine } from './levels.js';
import type { PeerLevels } from './peer_levels.js';

/** The parts of a node that an upgrade uses. */
interface FeatureUpgradeOptions {
  readonly log: Pick<ReplicatedLog, 'self' | 'mastership' | 'propose'>;
  readonly machine: Pick<LeveledStateMachine, 'level_max' | 'levels'>;
  readonly peers: Pick<PeerLevels, 'connected'>;
  /** Returns the newest member list of each group. */
  readonly configurations: () => readonly Configuration[];
  readonly logger: Logger;
}

/**
 * Reports a replica's feature levels, and raises them for an operator or for a new cluster. A feature level names the
 * set of log and checkpoint formats that a Paxos group may write (levels.ts).
 */
export class FeatureUpgrade {
  readonly #options: FeatureUpgradeOptions;
  #is_initializing = false;

  constructor(options: FeatureUpgradeOptions) {
    this.#options = options;
  }

  /** The highest level that this replica supports. */
  get level_max(): number {
    return this.#options.machine.level_max;
  }

  /** The level of each group, as far as this replica has applied its log. */
  get levels(): readonly number[] {
    return this.#options.machine.levels;
  }

  /** The replica numbers of all voters and learners, in any group. */
  get members(): readonly number[] {
    const replicas = this.#options
      .configurations()
      .flatMap(({ members }) => members.map(({ id }) => replicaNumberOf(id)));
    return [...new Set(replicas)].sort((a, b) => a - b);
  }

  /**
   * Raises the groups that this replica leads to `level`. Returns the reasons for a refusal, in which case it has
   * proposed nothing. A proposal can still fail in a failover, so the caller checks `levels` and repeats the call.
   */
  async raise(level: number): Promise<readonly string[]> {
    const reasons = this.#refusals(level);
    if (reasons.length > 0) return reasons;
    const raised = await this.#propose(level);
    if (raised > 0) this.#options.logger.info({ groups: raised, feature_level: level }, 'raised the feature level');
    return [];
  }

  /**
   * Brings the groups of a new cluster to the level that all initial members supported at bootstrap. The node calls
   * this periodically, so that the next master finishes the work after a crash.
   */
  async initialize(level: number): Promise<void> {
    // An initial member may have been rolled back to an older release since the bootstrap, so wait while any connected
    // peer lacks support for the level.
    if (this.#is_initializing || Math.min(...this.#options.peers.connected.values()) < level) return;
    this.#is_initializing = true;
    try {
      await this.#propose(Math.min(level, this.level_max));
    } finally {
      this.#is_initializing = false;
    }
  }

  #refusals(level: number): string[] {
    const { log, peers } = this.#options;
    const supported = new Map(peers.connected).set(log.self, this.level_max);
    const unreachable = this.members.filter((replica) => !supported.has(replica));
    // A connected replica that is still joining is no member yet, but it applies the log too.
    const too_old = [...supported].filter(([, level_max]) => level_max < level);
    return [
      ...unreachable.map((replica) => `replica ${log.self} is not connected to replica ${replica}`),
      ...too_old.map(([replica, level_max]) => `replica ${replica} supports only feature level ${level_max}`),
    ];
  }

  /** Returns the number of groups that it raised. */
  async #propose(level: number): Promise<number> {
    const { log } = this.#options;
    const proposals = this.levels.flatMap((current, group) =>
      current < level && log.mastership(group).role === 'master'
        ? [log.propose(group, [encodeLevelRecord(level)])]
        : [],
    );
    const outcomes = await Promise.allSettled(proposals);
    for (const outcome of outcomes) {
      if (outcome.status === 'rejected' && !(outcome.reason instanceof PhxError)) throw outcome.reason;
    }
    return outcomes.filter(({ status }) => status === 'fulfilled').length;
  }
}
