/**
 * Who this replica is among the others, and whether it may vote: performs on the log and the connections what the state
 * machine of `formation.ts` wants, and keeps people informed.
 */
import type { Logger } from '../../common/logger.js';
import type { LogEngine, LogRecord } from '../../wal/engine.js';
import { type GroupConfigurations, joinProgressOf } from '../core/member_ids.js';
import type { Joiner } from '../membership/auto_replace.js';
import type { Replica } from '../replicated_log.js';
import type { Runtime } from '../runtime.js';
import type { HelloReply } from '../transport/incoming.js';
import type { HandshakeHandler } from '../transport/transport.js';
import type { DurableProgress } from './durable_progress.js';
import { Formation } from './machine.js';
import { holdsGroups, nodeRecordsOf, readNodeRecords } from './node_records.js';
import type { Incarnation, NodeReport } from './node_report.js';
import type { FormationInput, FormationOutput, OwnRecord, Verdict } from './types.js';

/** Replicas that are up have met by then; `form with majority` takes those that are absent for missing. */
const FORM_WITH_MAJORITY_AFTER_MS = 3_000;
const NO_JOINERS: readonly Joiner[] = [];

export interface EnrolmentOptions {
  /** Place of this replica in the configuration. */
  readonly replica: number;
  readonly replicas: readonly Replica[];
  readonly log: LogEngine;
  readonly progress: DurableProgress;
  readonly runtime: Pick<Runtime, 'seed' | 'after'>;
  readonly form_with_majority: boolean;
  /** The highest feature level that this replica supports. */
  readonly level_max: number;
  readonly logger: Logger;
  /** Appends records; `durable(record)` has to follow. */
  readonly write: (record: number, records: readonly LogRecord[]) => void;
  /** This replica introduces itself under another birth, or as a new member. */
  readonly onIdentityChanged: () => void;
  /** What this replica says of itself has changed. */
  readonly onReportChanged: () => void;
  /** The cluster exists, and so many founded it. */
  readonly onBootstrapped: (founders: number) => void;
  readonly onMayVote: () => void;
  /** At once: no vote any more. */
  readonly onVoteRevoked: () => void;
}

export class BootstrapDriver implements HandshakeHandler {
  readonly #options: EnrolmentOptions;
  readonly #formation: Formation;
  readonly #answers = new Map<number, (admission: HelloReply) => void>();
  readonly #introduced: Promise<void>;
  #settleIntroduced: { resolve: () => void; reject: (error: Error) => void } | null = null;
  /** Who was found at the addresses of the peers that are connected, and those of them that have no vote in this cluster. */
  readonly #found = new Map<number, Incarnation>();
  readonly #joiners = new Map<number, Incarnation>();
  #replicas: readonly Replica[];
  #objection: string | null = null;
  #callers = 0;
  #stopMajorityTimer: () => void = () => undefined;

  /** Throws LOG_CORRUPT, CONFIG. */
  constructor(options: EnrolmentOptions) {
    this.#options = options;
    const { replica: place, replicas, log } = options;
    this.#replicas = replicas;
    const found = readNodeRecords(log);
    const own = found.own ?? this.#newOwn();
    const nameOf = (id: number): string => {
      const replica = this.#replicas.find((candidate) => candidate.id === id);
      return `replica ${id}${replica === undefined ? '' : ` (${replica.host}:${replica.paxos_port})`}`;
    };
    this.#formation = new Formation(
      { place, replicas: replicas.length, run: this.#randomBirth(), level_max: options.level_max, nameOf },
      { ...own, start: own.start + 1 },
      found.peers,
    );
    this.#introduced = new Promise((resolve, reject) => {
      this.#settleIntroduced = { resolve, reject };
    });
    // Whoever starts this replica hears of it, if somebody still waits.
    this.#introduced.catch(() => undefined);
  }

  /** Resolves when this replica may introduce itself. Rejects if it cannot be recorded who it is. */
  start(): Promise<void> {
    this.#take({ type: 'start' });
    return this.#introduced;
  }

  /** This replica can be reached and reaches the others, as far as they are there. */
  listening(): void {
    if (!this.#options.form_with_majority) return;
    this.#stopMajorityTimer = this.#options.runtime.after(FORM_WITH_MAJORITY_AFTER_MS, () => {
      if (this.#formation.report.formed === null) {
        this.#options.logger.warn('forms a cluster with a majority of the replicas, as --form-with-majority says');
      }
      this.#take({ type: 'form_with_majority' });
    });
  }

  /** Takes no part any more. */
  close(reason: Error): void {
    this.#stopMajorityTimer();
    this.#settleIntroduced?.reject(reason);
    for (const answer of this.#answers.values()) answer({ type: 'refuse', reason: 'this replica stops' });
    this.#answers.clear();
  }

  /** All records up to this one are on stable storage. */
  durable(record: number): void {
    this.#take({ type: 'durable', record });
  }

  get may_vote(): boolean {
    return this.#formation.may_vote;
  }

  /** The feature level at which the cluster starts; 0 unless this replica is an initial member. */
  get initial_level(): number {
    return this.#formation.initial_level;
  }

  /** Whether this replica follows its groups without a vote. */
  get joining(): boolean {
    return this.#formation.joining;
  }

  /** Whether it takes part in its groups, with a vote or without. */
  get participates(): boolean {
    return this.may_vote || this.joining;
  }

  /** Whether the peer at a place is connected. */
  isConnected(place: number): boolean {
    return this.#found.has(place);
  }

  /** Whether the peer at a place is connected and joins this cluster. */
  isJoining(place: number): boolean {
    return this.#joiners.has(place);
  }

  /** Peers that are connected and join this cluster. */
  get joiners(): readonly Joiner[] {
    if (this.#joiners.size === 0) return NO_JOINERS;
    return this.#replicas.flatMap((replica) => {
      const birth = this.#joiners.get(replica.id);
      return birth === undefined ? [] : [{ replica, birth }];
    });
  }

  /** The id of this replica in a group in which it votes. */
  idIn(group: number): number {
    return this.#formation.idIn(group);
  }

  /** To be called often while it joins: how the groups' members name it. */
  heedMembers(groups: readonly GroupConfigurations[]): void {
    this.#take({ type: 'named', names: joinProgressOf(this.birth, this.#options.replica, groups) });
  }

  /** How many vote in the groups: a majority of them has to welcome this replica. */
  heedVoters(voters: number): void {
    this.#take({ type: 'members', voters });
  }

  /** The configuration has these replicas now. */
  configure(replicas: readonly Replica[]): void {
    this.#replicas = replicas;
    this.#take({ type: 'configured', replicas: replicas.length });
  }

  /** As whom this replica introduces itself. */
  get birth(): Incarnation {
    return this.#formation.report.birth;
  }

  /** A group goes on with another one in the place of the birth `told`. */
  replaced(told: Incarnation): void {
    this.#take({ type: 'rebirth', told, birth: this.#randomBirth(), origin: 'replaced' });
  }

  /** Whether a birth is the one that founded a place of the cluster. */
  isInitialMember(place: number, birth: Incarnation): boolean {
    return this.#formation.isInitialMember(place, birth);
  }

  /** What keeps this replica from voting, for people; empty if nothing does. */
  get not_ready_reason(): string {
    return this.#formation.obstacle;
  }

  report(): NodeReport {
    this.#take({ type: 'position', position: this.#options.progress.value });
    return this.#formation.report;
  }

  onHello(place: number, report: NodeReport, answer: (admission: HelloReply) => void): void {
    this.#callers += 1;
    const caller = this.#callers;
    this.#answers.set(caller, answer);
    this.#take({ type: 'hello', caller, place, report });
  }

  onHelloAccepted(place: number, report: NodeReport, told: NodeReport): string | null {
    this.#found.set(place, report.birth);
    return this.#objectionTo({ type: 'welcome', place, told, report }, report);
  }

  onStatus(place: number, report: NodeReport): string | null {
    return this.#objectionTo({ type: 'status', place, report }, report);
  }

  onStaleFolder(_place: number, told: NodeReport): void {
    this.#take({ type: 'rebirth', told: told.birth, birth: this.#randomBirth(), origin: 'old' });
  }

  onDisconnect(place: number): void {
    this.#found.delete(place);
    this.#joiners.delete(place);
    this.#take({ type: 'gone', place });
  }

  #newOwn(): OwnRecord {
    const { log, logger, replica: place, replicas } = this.#options;
    const birth = this.#randomBirth();
    if (!holdsGroups(log))
      return { birth, start: 0, origin: 'empty', agreed: null, formed: null, member: null, ids: null };
    logger.info('the data folder was made before clusters kept records of who founded them: this replica is a founder');
    return {
      birth,
      start: 0,
      origin: 'votes',
      agreed: null,
      formed: replicas.map(() => null),
      member: place,
      ids: null,
    };
  }

  #objectionTo(
    input: FormationInput & { readonly place: number },
    { birth, formed, member }: NodeReport,
  ): string | null {
    this.#objection = null;
    this.#take(input);
    // Whoever calls from elsewhere is not the one to whom messages for this place go.
    if (this.#found.get(input.place) !== birth) return this.#objection;
    if (this.#objection === null && formed !== null && member === null) this.#joiners.set(input.place, birth);
    else this.#joiners.delete(input.place);
    return this.#objection;
  }

  #take(input: FormationInput): void {
    for (const output of this.#formation.step(input)) this.#perform(output);
  }

  #perform(output: FormationOutput): void {
    const { logger } = this.#options;
    switch (output.type) {
      case 'write':
        this.#options.write(output.record, nodeRecordsOf(output.own, output.peers));
        break;
      case 'answer':
        this.#answer(output.caller, output.verdict);
        break;
      case 'hang_up':
        this.#objection = output.reason;
        break;
      case 'introduce':
        this.#introduce();
        break;
      case 'tell':
        this.#options.onReportChanged();
        break;
      case 'formed':
        this.#options.onBootstrapped(output.founders.length);
        logger.info(`this replica is founder ${output.member} of a cluster of ${output.founders.length}`);
        break;
      case 'joining':
        this.#options.onBootstrapped(this.#formation.report.formed?.length ?? this.#replicas.length);
        logger.warn(`this replica joins a cluster that exists: ${this.not_ready_reason}`);
        break;
      case 'enrolled':
        logger.info('this replica is a member of all groups, in its own place');
        break;
      case 'may_vote':
        logger.info('this replica takes part in votes');
        this.#options.onMayVote();
        break;
      case 'halt':
        logger.warn('this replica gives up its vote');
        this.#options.onVoteRevoked();
        break;
    }
  }

  #introduce(): void {
    if (this.#settleIntroduced === null) {
      this.#options.onIdentityChanged();
      return;
    }
    this.#settleIntroduced.resolve();
    this.#settleIntroduced = null;
  }

  #answer(caller: number, verdict: Verdict): void {
    const answer = this.#answers.get(caller);
    if (answer === undefined) return;
    this.#answers.delete(caller);
    answer(verdict.type === 'welcome' ? { type: 'welcome', report: this.#formation.report } : verdict);
  }

  #randomBirth(): Incarnation {
    const { runtime } = this.#options;
    const half = (): string => runtime.seed().toString(16).padStart(8, '0');
    return half() + half();
  }
}
