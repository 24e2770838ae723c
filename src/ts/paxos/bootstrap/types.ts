/**
 * The durable state, inputs and outputs of `BootstrapMachine`. An incarnation is one lifetime of a replica's data. A
 * report is a replica's description of itself, and a hello is the handshake message that first carries it.
 */

import type { Incarnation, InitialMembers, NodeReport } from './node_report.js';

/** Why an incarnation was created. These strings are stored on disk. */
export type Origin =
  | 'empty' // The data folder was empty.
  // The folder has Paxos state but no `OwnRecord`, because it was written before such records existed. Its replica
  // counts as an initial member.
  | 'votes'
  | 'old' // A peer found the folder to be stale.
  | 'replaced' // A Paxos group has replaced or removed the previous incarnation.
  | 'damage'; // The log was corrupt. The replica may join a cluster, but never bootstraps one.

/**
 * The durable record of a replica about itself. `agreed_members` is the proposed list of initial members that the
 * replica has agreed to. `initial_members` is the final list, known once the cluster has bootstrapped. `NodeReport`
 * describes these and the other shared fields.
 */
export interface OwnRecord
  extends Pick<NodeReport, 'incarnation' | 'boot_count' | 'agreed_members' | 'initial_members' | 'member_id'> {
  readonly origin: Origin;
  /** The member id in each Paxos group. Null for an initial member and for a replica without a vote. */
  readonly member_ids: readonly number[] | null;
  /**
   * The feature level that all initial members supported at bootstrap. Only initial members store it; omitted means 0.
   */
  readonly initial_level?: number;
}

/** The durable record of the most advanced state that one incarnation of a peer has reported. */
export interface KnownPeer
  extends Pick<NodeReport, 'incarnation' | 'boot_count' | 'boot_id' | 'durable_progress' | 'member_id'> {
  readonly replica: number;
}

/** The fixed settings of a `BootstrapMachine`. */
export interface BootstrapConfig {
  /** This replica's number: its 1-based position in the configuration. */
  readonly replica: number;
  /** The number of configured replicas at startup. */
  readonly replicas: number;
  /** Their replica numbers; by default 1 to `replicas`. */
  readonly replica_numbers?: readonly number[];
  /** The cluster is known to exist, so this replica must never bootstrap a new one. */
  readonly joins_only?: boolean;
  readonly boot_id: string;
  /** The highest feature level at which this replica starts a new cluster; 0 by default. */
  readonly level_max?: number;
  /** Formats a replica number for messages. */
  readonly nameOf: (replica: number) => string;
}

/**
 * The progress of an incarnation that joins an existing cluster. Each Paxos group adds it first as a learner and then
 * as a voter. The fields describe each group's latest membership.
 */
export interface JoinProgress {
  /** The incarnation's voter id in each group, or null where it is not a voter. */
  readonly ids: readonly (number | null)[];
  /** The number of groups in which it is a learner. */
  readonly learner_groups: number;
  /**
   * Whether any group has a voter with the same replica number. If so, the incarnation replaces that voter
   * automatically.
   */
  readonly has_predecessor: boolean;
}

/** An event that `BootstrapMachine.step` handles. */
export type BootstrapInput =
  /** Writes the record that the constructor received. The replica reports nothing until that is durable. */
  | { readonly type: 'start' }
  /** A peer sent a hello. It waits for the `reply` output with the same `hello_id`. */
  | { readonly type: 'hello'; readonly hello_id: number; readonly replica: number; readonly report: NodeReport }
  /** A peer accepted this replica's hello, which carried `sent`, and replied with its own `report`. */
  | {
      readonly type: 'hello_accepted';
      readonly replica: number;
      readonly sent: NodeReport;
      readonly report: NodeReport;
    }
  /** A connected peer sent its current report. */
  | { readonly type: 'status'; readonly replica: number; readonly report: NodeReport }
  | { readonly type: 'disconnected'; readonly replica: number }
  /** The current value of `DurableProgress`. */
  | { readonly type: 'progress'; readonly durable_progress: number }
  /** Gives up the vote and continues as `incarnation`. Ignored unless `previous` is still the current incarnation. */
  | {
      readonly type: 'new_incarnation';
      readonly previous: Incarnation;
      readonly incarnation: Incarnation;
      readonly origin: Origin;
    }
  | { readonly type: 'join_progress'; readonly progress: JoinProgress }
  /** The number of replicas that are voters in every Paxos group. */
  | { readonly type: 'voter_count'; readonly voters: number }
  /** The configured replicas have changed. The fields are those of `BootstrapConfig`. */
  | { readonly type: 'configured'; readonly replicas: number; readonly replica_numbers?: readonly number[] }
  /** An operator allows a majority of the replicas to bootstrap the cluster. */
  | { readonly type: 'form_with_majority' }
  /** All `write` outputs up to and including the one with the sequence number `record` are durable. */
  | { readonly type: 'durable'; readonly record: number };

/** The decision about a peer's report. `stale` means that the peer's data folder is an outdated copy. */
export type HelloDecision =
  | { readonly type: 'accepted' }
  | { readonly type: 'stale' | 'refused'; readonly reason: string };

/** An effect that the caller of `BootstrapMachine.step` must perform. */
export type BootstrapOutput =
  /**
   * Write `own` and `peers` in one log append. Once it is durable, pass a `durable` input with the same `record` to
   * `step`. `record` is the write's sequence number, starting at 1. Writes complete in order.
   */
  | { readonly type: 'write'; readonly record: number; readonly own: OwnRecord; readonly peers: readonly KnownPeer[] }
  | { readonly type: 'reply'; readonly hello_id: number; readonly decision: HelloDecision }
  /** Close the connection that delivered the current input. */
  | { readonly type: 'disconnect'; readonly replica: number; readonly reason: string }
  /** Open new connections: the first record is durable, or the incarnation or the member ids have changed. */
  | { readonly type: 'connect' }
  /** Send the current report on the existing connections. */
  | { readonly type: 'report_changed' }
  /** The cluster exists, and this replica is one of its initial members. */
  | { readonly type: 'bootstrapped'; readonly initial_members: InitialMembers; readonly member_id: number }
  /** The cluster exists, and this replica has no vote in it yet. */
  | { readonly type: 'joining' }
  /** This replica has finished joining: it is a voter in every Paxos group. */
  | { readonly type: 'joined' }
  | { readonly type: 'may_vote' }
  /** Stop voting and leading immediately. */
  | { readonly type: 'revoke_vote' };
