/** The state of one Paxos group on one replica, and the few operations that all roles share. */
import { assert } from '../../errors.js';
import { type Ballot, NO_BALLOT } from './ballot.js';
import type { Comparison } from './divergence.js';
import { AdaptiveLease, type RequestedLengths, usableMs } from './lease_length.js';
import { type Configuration, MEMBERS_DELAY, Members } from './members.js';
import type { WaitingChange } from './members_change.js';
import type { Transfer } from './transfer.js';
import type {
  AcceptedEntry,
  CoreOptions,
  Effect,
  LogWrite,
  Message,
  PendingProposal,
  Proposal,
  Refusal,
} from './types.js';
import { type Checksum, ValueChain } from './value_chain.js';

/** Failed elections make the time for the next one 16 times as long at most. */
const ELECTION_DOUBLINGS_MAX = 4;

const NO_VALUE = new Uint8Array();

/** An accepted value above the applied prefix. */
export interface Entry {
  ballot: Ballot;
  value: Uint8Array;
  /** On this replica's stable storage. */
  durable: boolean;
  /** Known to be chosen whatever ballot it carries. */
  chosen: boolean;
}

/** What to do once an append is durable. Until then nobody may learn of it: the disk is a peer like the others. */
export type Completion =
  | { readonly type: 'accepted'; readonly instance: number; readonly ballot: Ballot; readonly leader: number }
  | { readonly type: 'learned'; readonly instance: number; readonly bytes: number }
  /** The candidate knows what is chosen up to `known_through`. */
  | {
      readonly type: 'promised';
      readonly ballot: Ballot;
      readonly candidate: number;
      readonly known_through: number;
    }
  | { readonly type: 'longest_grant'; readonly lease_ms: number; readonly request: LeaseRequest };

/** A leader's wish for a lease. */
export interface LeaseRequest {
  readonly leader: number;
  readonly ballot: Ballot;
  readonly sent_at_ms: number;
  readonly lease_ms: number;
  /** Up to where the leader had applied. */
  readonly applied_through: number;
}

/** What a leader has in flight for one instance. */
export interface InFlight {
  readonly acceptors: Set<number>;
  sent_at_ms: number;
}

/** Own proposals that wait at an instance for their outcome. */
export interface PendingValue {
  readonly origin: Ballot;
  readonly proposals: readonly PendingProposal[];
  /** Ids of those whose proposer no longer waits. */
  readonly expired: Set<number>;
}

export type Role =
  | { readonly type: 'follower' }
  | { readonly type: 'pre_candidate'; readonly round: number; readonly votes: Set<number>; readonly until_ms: number }
  | {
      readonly type: 'candidate';
      readonly ballot: Ballot;
      readonly promises: Map<number, { readonly chosen_through: number; readonly entries: readonly AcceptedEntry[] }>;
      readonly until_ms: number;
    }
  | Leader;

/** The grants of one acceptor, on the leader's clock. */
export interface Grant {
  /** When the newest granted heartbeat was sent. */
  readonly sent_at_ms: number;
  /** Until when the leader may rely on the acceptor. An older, longer grant may outlast the newest one. */
  readonly until_ms: number;
}

export interface Leader {
  readonly type: 'leader';
  readonly ballot: Ballot;
  /** Whose promises it has: where they are no majority of the members it proposes nothing. */
  readonly promised_by: ReadonlySet<number>;
  /** Its promises say that everything up to here is chosen: it proposes above only. */
  readonly prepared_above: number;
  next_instance: number;
  /** Values accepted before this leadership, above `prepared_above`: to be proposed again. */
  readonly recovered: Map<number, AcceptedEntry>;
  /** Its own change of the members is in flight. */
  changing: boolean;
  /** Highest instance that may have been chosen before this leadership: reads wait until it is applied. */
  readonly barrier: number;
  readonly in_flight: Map<number, InFlight>;
  /** The grants for this ballot, by acceptor. */
  readonly granted: Map<number, Grant>;
  readonly requested: RequestedLengths;
  /** When the newest heartbeat that a majority granted was sent, or null if there is none. */
  renewed_at_ms: number | null;
  /** When this process resumed after a stall. The leader then gets time to renew its lease before it steps down. */
  resumed_at_ms: number;
  /** How long the last answer of each peer to a heartbeat took, in milliseconds. */
  readonly round_trips: Map<number, number>;
  /** Up to where each peer had applied when it last answered. */
  readonly applied: Map<number, number>;
  /** How the peers' checksum chains compare to the own one. */
  readonly comparisons: Map<number, Comparison>;
  /** Since when it may expect to have a lease: since it leads, or since the clock jumped. */
  since_ms: number;
  /** Grants of heartbeats sent up to then are void: the clock jumped. */
  void_until_ms: number;
  heartbeat_at_ms: number;
  /** Up to where it had applied when it last applied something, or had nothing to apply, and when that was. */
  applied_through: number;
  applied_at_ms: number;
  /** What the last heartbeat said to be chosen. */
  told_through: number;
}

/** Whether this replica leads, and may have proposed something at its ballot at `instance` or below. */
export function proposedUpTo({ role }: GroupState, instance: number): boolean {
  return role.type === 'leader' && instance > role.prepared_above;
}

/** `from` granted a lease of `granted_ms` for the heartbeat sent at `sent_at_ms`. */
export function noteGrant(
  state: GroupState,
  leader: Leader,
  from: number,
  sent_at_ms: number,
  granted_ms: number,
): void {
  if (sent_at_ms <= leader.void_until_ms) return;
  const until_ms = sent_at_ms + usableMs(state.config.options, granted_ms);
  const before = leader.granted.get(from);
  leader.granted.set(from, {
    sent_at_ms: Math.max(sent_at_ms, before?.sent_at_ms ?? sent_at_ms),
    until_ms: Math.max(until_ms, before?.until_ms ?? until_ms),
  });
}

/** When the newest heartbeat that `peer` granted was sent, -Infinity if it granted none. */
export function lastGrantedAt(leader: Leader, peer: number): number {
  return leader.granted.get(peer)?.sent_at_ms ?? Number.NEGATIVE_INFINITY;
}

/** Somebody's word that everything up to `through` is chosen; entries accepted at `ballot` or above are those values. */
export interface Claim {
  readonly from: number;
  readonly ballot: Ballot;
  readonly through: number;
}

/** What a replica finds in its log when it starts. */
export interface Restored {
  readonly promised: Ballot;
  /** Length of the longest lease that it may have granted, 0 if none was. */
  readonly longest_grant_ms: number;
  /** Everything up to here is chosen and already applied again. */
  readonly chosen_through: number;
  /** The link of the checksum chain at `chosen_through`. */
  readonly chain: number;
  /** The configuration that governs the instance after `chosen_through`, and those chosen up to there that govern later. */
  readonly configurations: readonly Configuration[];
  /** Values accepted above `chosen_through`. */
  readonly entries: readonly AcceptedEntry[];
  /** The first instance that the log still holds. */
  readonly retained_from: number;
}

export interface GroupConfig {
  readonly group: number;
  /** Id of this member; the input `named` changes it. */
  readonly self: number;
  readonly options: CoreOptions;
  /** Whether it may vote from the start; the input `voting` changes it. */
  readonly voting: boolean;
  /** Links the values of the checksum chain; the same on all replicas. */
  readonly checksum: Checksum;
  /** Seeds the jitter of elections. */
  readonly seed: number;
}

export class GroupState {
  config: GroupConfig;
  now_ms: number;

  promised: Ballot;
  readonly entries = new Map<number, Entry>();
  entries_bytes = 0;

  chosen_through: number;
  applied_through: number;
  retained_from: number;
  readonly chain: ValueChain;
  readonly members: Members;
  /** Told to be a member no more. */
  removed = false;
  claim: Claim = { from: 0, ballot: NO_BALLOT, through: 0 };
  /** When the gap below the claim was first seen at the present chosen prefix, or null. */
  gap_since_ms: number | null = null;
  fetch_sent_at_ms: number | null = null;
  fetch_from = 0;
  /** How often it asked in vain since something last came: each time the next one is asked. */
  fetch_misses = 0;
  /** How often it asked for what it has no leader to tell it of: each time somebody else. */
  asked_without_leader = 0;
  /** The last answer brought something; the next portion is fetched once the disk allows. */
  fetch_goes_on = false;
  /** Bytes of learned values that are not durable yet. */
  learned_bytes = 0;

  /**
   * No other replica gets this one's vote before `until_ms`. `ballot` is that of the leader's newest heartbeat. `to` 0:
   * nobody, for a lease granted before a restart.
   */
  grant: { to: number; ballot: Ballot; until_ms: number };
  /** The longest lease that may be granted now: a restart would wait at least this long. */
  longest_grant_ms = 0;
  /** The length in the newest `longest_grant` write. Above `longest_grant_ms` until that write is durable. */
  written_grant_ms = 0;
  readonly lease: AdaptiveLease;
  /** Whether a stall has postponed a timeout since this replica last granted or renewed a lease. */
  had_grace = false;

  voting: boolean;
  /** Whether it may lead. */
  standing = true;

  role: Role = { type: 'follower' };
  /** Who leads, as far as known. */
  leader: number | null = null;
  election_at_ms: number;
  highest_seen: Ballot;
  pre_vote_round = 0;
  /** Candidacies of this replica that came to nothing since it last heard of a leader. */
  failed_elections = 0;
  /** The hand-over that this leader was asked for. */
  transfer: Transfer | null = null;
  /** The change of the members that it was asked for. */
  change: WaitingChange | null = null;

  readonly waiting: Proposal[] = [];
  waiting_bytes = 0;
  readonly pending = new Map<number, PendingValue>();

  #random: number;
  #appends = 0;
  readonly completions: { readonly append: number; readonly completion: Completion }[] = [];
  #writes: LogWrite[] = [];
  #effects: Effect[] = [];

  constructor(config: GroupConfig, restored: Restored, now_ms: number) {
    assert(config.options.window_max <= MEMBERS_DELAY, 'whose votes count is known for all that is in flight');
    this.config = config;
    this.now_ms = now_ms;
    this.lease = new AdaptiveLease(config.options);
    this.voting = config.voting;
    this.promised = restored.promised;
    this.highest_seen = restored.promised;
    this.chosen_through = restored.chosen_through;
    this.applied_through = restored.chosen_through;
    this.retained_from = restored.retained_from;
    this.members = new Members(config.self, restored.configurations);
    this.chain = new ValueChain(config.checksum, { instance: restored.chosen_through, chain: restored.chain });
    this.#random = (config.seed ^ (config.group * 0x9e3779b9) ^ (config.self * 0x85ebca6b)) >>> 0;
    for (const entry of restored.entries) {
      assert(entry.instance > restored.chosen_through, 'restored entries lie above the chosen prefix');
      this.putEntry(entry.instance, { ballot: entry.ballot, value: entry.value, durable: true, chosen: false });
    }
    const wait_ms = restored.longest_grant_ms === 0 ? 0 : restored.longest_grant_ms + config.options.lease_margin_ms;
    this.grant = { to: 0, ballot: NO_BALLOT, until_ms: now_ms + wait_ms };
    this.election_at_ms = this.grant.until_ms + this.jitter();
  }

  /** Becomes the member `self`. What it once said as another one binds it still, which does no harm. */
  name(self: number): void {
    assert(!this.voting && this.role.type === 'follower', 'who votes keeps its id');
    this.config = { ...this.config, self };
    this.members.name(self);
    this.removed = false;
  }

  /** Whether `id` has a vote for anything that is not chosen yet. */
  isVoter(id: number): boolean {
    return this.members.isVoter(this.chosen_through + 1, id);
  }

  /** Whether those for which `has` holds are a majority wherever votes may still be needed. */
  isQuorumOfAll(has: (id: number) => boolean): boolean {
    return this.members.isQuorumOfAll(this.chosen_through, has);
  }

  /** A random part of the election jitter, from the group's own generator (mulberry32). */
  jitter(): number {
    this.#random = (this.#random + 0x6d2b79f5) >>> 0;
    let mixed = this.#random;
    mixed = Math.imul(mixed ^ (mixed >>> 15), mixed | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return (((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32) * this.config.options.election_jitter_ms;
  }

  /** How long an election may take from the moment at which its ballot is written down: two disks write, one after the other. */
  get election_timeout_ms(): number {
    return this.extended(this.config.options.election_timeout_ms * this.#patience);
  }

  /** How long a hand-over may take. Proposals wait meanwhile, so it grows less than other timeouts. */
  get transfer_timeout_ms(): number {
    return this.config.options.transfer_timeout_ms + this.#lease_growth_ms / 4;
  }

  /** A timeout, extended while the lease is longer than usual: the same delays would make it expire. */
  extended(timeout_ms: number): number {
    return timeout_ms + this.#lease_growth_ms / 2;
  }

  get #lease_growth_ms(): number {
    return this.lease.lengthAt(this.now_ms) - this.config.options.lease_ms;
  }

  /** When to stand again if nobody leads by then. Those who got into each other's way stand ever further apart. */
  get election_pause_ms(): number {
    return this.jitter() * this.#patience;
  }

  get #patience(): number {
    return 2 ** Math.min(this.failed_elections, ELECTION_DOUBLINGS_MAX);
  }

  putEntry(instance: number, entry: Entry): void {
    const old = this.entries.get(instance);
    this.entries_bytes += entry.value.length - (old?.value.length ?? 0);
    this.entries.set(instance, entry);
  }

  /** The entry has no value any more. */
  dropEntry(instance: number): void {
    const old = this.entries.get(instance);
    if (old === undefined) return;
    this.entries_bytes -= old.value.length;
    // A Map that grew or shrank leaves its former table to V8, with all that was in it, until the whole heap is looked through.
    old.value = NO_VALUE;
    this.entries.delete(instance);
  }

  send(to: number, message: Message): void {
    assert(to !== this.config.self, 'a replica sends nothing to itself');
    this.#effects.push({ type: 'send', to, message });
  }

  broadcast(message: Message): void {
    for (const peer of this.members.others) this.send(peer, message);
  }

  emit(effect: Effect): void {
    this.#effects.push(effect);
  }

  refuse(proposal: PendingProposal, reason: Refusal): void {
    this.emit({ type: 'refuse', proposal: proposal.id, reason, master: this.leader });
  }

  /** Writes of one step go into one append; `completion` runs when it is durable. */
  write(write: LogWrite, completion: Completion | null): void {
    this.#writes.push(write);
    if (completion !== null) this.completions.push({ append: this.#appends + 1, completion });
  }

  /** What the step brought about, in the order in which it has to be performed. */
  takeEffects(): Effect[] {
    if (this.#writes.length > 0) {
      this.#appends += 1;
      this.#effects.push({ type: 'append', append: this.#appends, writes: this.#writes });
      this.#writes = [];
    }
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }

  /** The completions of all appends up to `append`, in order. */
  takeCompletions(append: number): Completion[] {
    assert(append <= this.#appends, 'only what was appended becomes durable');
    let count = 0;
    while (count < this.completions.length && (this.completions[count]?.append ?? 0) <= append) count += 1;
    return this.completions.splice(0, count).map((item) => item.completion);
  }
}
