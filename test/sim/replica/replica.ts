/** Runs the production log, Paxos node and state machine on a simulated machine. */

import { lineLogger } from '../../../src/ts/common/diagnostics/logger.js';
import type { Environment } from '../../../src/ts/common/time/environment.js';
import { PhxError } from '../../../src/ts/errors.js';
import { logIdentity } from '../../../src/ts/paxos/bootstrap/identity.js';
import { recordsAfterDamage } from '../../../src/ts/paxos/bootstrap/node_records.js';
import type { NodeReport } from '../../../src/ts/paxos/bootstrap/node_report.js';
import { appendDurably, CheckpointStore } from '../../../src/ts/paxos/checkpoint/store.js';
import { NO_BALLOT } from '../../../src/ts/paxos/core/ballot.js';
import { noopValue, originOf } from '../../../src/ts/paxos/core/value.js';
import { PaxosNode } from '../../../src/ts/paxos/node.js';
import { isUnreadable, startupCorrectionPolicy } from '../../../src/ts/paxos/repair/entry_repair.js';
import type { Command, StateMachine } from '../../../src/ts/paxos/replicated_log.js';
import type { Runtime } from '../../../src/ts/paxos/runtime.js';
import { entryOf, MARK_LEARNED, type StoredEntry } from '../../../src/ts/paxos/storage/records.js';
import type { PeerMessage } from '../../../src/ts/paxos/transport/codec.js';
import { StoreStateMachine } from '../../../src/ts/store/host/state/state_machine.js';
import type { LogEngine } from '../../../src/ts/wal/engine.js';
import { openPortable } from '../../../src/ts/wal/portable.js';
import { LogRepair } from '../../../src/ts/wal/repair/log_repair.js';
import type { ScrubStats } from '../../../src/ts/wal/repair/scrubber.js';
import { trimAll } from '../../store/trim_all.js';
import { Violation } from './checker.js';
import { type FailureCode, type FileOperation, type FilesHost, TimedFiles } from './files.js';
import type { Machine } from './machine.js';
import type { Endpoint } from './network.js';
import type { Service } from './scenario.js';
import { SyntheticWriter } from './synthetic_records.js';
import type { Timeline } from './timeline.js';
import { checkTruncations } from './truncation_check.js';
import { CONSUMER_GROUPS } from './workload.js';
import type { World } from './world.js';

const PROPOSE_TIMEOUT_MS = 1_500;
/** Mean time from the failure of a node to the exit of its process. */
const EXIT_DELAY_MEAN_MS = 20;
/**
 * Probability that another replica crashes when this one starts fetching entries for a checkpoint. Applies only to runs
 * with disk wipes.
 */
const CRASH_WHILE_FETCHING_CHANCE = 0.8;
/** Probability that a graceful shutdown transfers leadership first. */
const TRANSFER_CHANCE = 0.7;
/** Maps the log lines of repairs to rare-path labels. */
const REPAIRS: readonly (readonly [RegExp, string])[] = [
  [/corrected the header/, 'a record header is corrected'],
  [/corrected the record/, 'a record body is corrected'],
  [/with a peer's copy/, 'a running replica fetches a damaged entry'],
  [/abstaining until/, 'a replica abstains to repair an entry'],
  [/replaced the damaged checkpoint/, 'a damaged checkpoint is replaced'],
  [/covered unreadable bytes/, 'an unreadable range of the log is covered'],
];

/** One replica process, from its start to its death. It also wraps the state machine, to check every applied value. */
export class Replica implements Endpoint, FilesHost, StateMachine {
  readonly id: number;
  readonly timeline: Timeline;
  readonly store: StoreStateMachine;
  alive = true;
  node: PaxosNode | null = null;
  log: LogEngine | null = null;
  readonly #world: World;
  readonly #machine: Machine;
  readonly #files: TimedFiles;
  readonly #applied: number[];
  readonly #roles: string[];
  /** True once an I/O error was injected, so the process is allowed to fail. */
  #has_injected_error = false;
  /** True once the open log has received EIO. From then on, it must not report any append as durable. */
  #disk_failed = false;
  #stopping = false;
  #synthetic: SyntheticWriter | null = null;
  #service: Service | null = null;
  #rewritten_bytes = 0;
  /** The entries that this replica accepted and applied, and whose log records were then erased. */
  #erased_votes: { readonly group: number; readonly vote: StoredEntry }[] = [];

  constructor(world: World, machine: Machine) {
    this.#world = world;
    this.#machine = machine;
    this.id = machine.id;
    this.timeline = world.timeline;
    this.store = new StoreStateMachine(world.plan.groups);
    this.#files = new TimedFiles(machine.disk, this);
    this.#applied = world.checkers.map(() => 0);
    this.#roles = world.checkers.map(() => 'follower');
  }

  appliedThrough(group: number): number {
    return this.#applied[group] ?? 0;
  }

  /** True if the process can serve requests: it has started, and is neither stopping nor paused. */
  get awake(): boolean {
    return this.alive && this.node !== null && !this.#stopping && !this.#machine.paused;
  }

  /** True if the replica is a voter. */
  get votes(): boolean {
    return this.alive && this.node?.votes === true;
  }

  /** True while the replica fetches the entries that a received checkpoint refers to. */
  get fetches(): boolean {
    return this.alive && this.#applied.some((_, group) => this.node?.status(group).fetches === true);
  }

  /** True if the replica votes and reports itself ready, so the cluster can afford to lose another disk. */
  get ready(): boolean {
    return this.votes && this.node?.not_ready_reason === '';
  }

  /** The scrubber's stats, or null until it runs. */
  get scrubbed(): ScrubStats | null {
    return this.node?.background_repair?.stats ?? null;
  }

  /** True if injected corruption explains this read error. */
  isExplainedByDamage(error: unknown): boolean {
    const { damaged, has_flipped } = this.#machine;
    return (damaged || has_flipped) && error instanceof PhxError && error.code === 'LOG_CORRUPT';
  }

  /**
   * Called when an entry's record is erased. If the replica had accepted that value (rather than only learned it from a
   * peer) and applied it, the repaired record must still count as a vote, with at least the same ballot.
   */
  expectVote(group: number, vote: StoredEntry): void {
    // An entry that was only learned is marked by a `chosen_through` of its own instance plus MARK_LEARNED.
    const is_vote = vote.chosen_through < vote.instance + MARK_LEARNED;
    if (is_vote && vote.instance <= this.appliedThrough(group)) this.#erased_votes.push({ group, vote });
  }

  /** Checks that the votes noted by `expectVote` were restored, except those that a checkpoint covers. */
  async checkVotes(): Promise<void> {
    for (const { group, vote } of this.#erased_votes.splice(0)) {
      const { instance } = vote;
      // The record may be damaged again, or the log closed.
      const body = await this.log?.read(group, instance).catch(() => undefined);
      if (body === undefined || !this.alive || instance <= (this.node?.status(group).checkpoint ?? 0)) continue;
      const now = body === null ? null : entryOf(instance, body);
      if (now === null || now.chosen_through >= instance + MARK_LEARNED || now.ballot < vote.ballot) {
        this.#world.violation(
          `a repair of replica ${this.id} forgot its vote for instance ${instance} of group ${group}`,
        );
      }
    }
  }

  isMaster(group: number): boolean {
    return this.awake && this.node?.mastership(group).role === 'master';
  }

  leads(group: number): boolean {
    return this.alive && this.node?.status(group).role === 'leader';
  }

  /** True if the replica is a candidate in an election. */
  isCandidate(group: number): boolean {
    return this.alive && this.node?.status(group).role === 'candidate';
  }

  async start(): Promise<void> {
    const { plan } = this.#world;
    const { identity } = this.#machine;
    try {
      const logger = lineLogger((_level, line) => this.#onRepairLine(line));
      const repair = new LogRepair({ folder: 'log', identity: logIdentity(identity), logger, files: this.#files });
      const openEngine = (): Promise<LogEngine> => {
        // Repair opens the log twice. The first one takes no appends, and the second one recovers as after a restart.
        this.#disk_failed = false;
        return openPortable(
          { folder: 'log', identity: logIdentity(identity), segment_bytes: plan.segment_bytes },
          {
            files: this.#files,
            clock_ms: () => this.timeline.now_ms,
            later: (delay_ms, run) => this.#later(delay_ms, run),
          },
        );
      };
      const log = await repair.open(openEngine, startupCorrectionPolicy(plan.groups));
      this.log = log;
      checkTruncations(this.#world, this.id, log);
      if (this.#machine.is_quarantined && log.groups().length === 0) await this.#beginAfterDamage(log);
      const synthetic = new SyntheticWriter(this.#world, this.#machine.synthetic, log, (error) => this.#fail(error));
      this.#synthetic = synthetic;
      await synthetic.check();
      const node = await PaxosNode.start({
        identity,
        replicas: this.#machine.replicas,
        listen_host: '',
        log,
        repair,
        scrub: plan.scrub,
        stateMachine: this,
        core: plan.core,
        level_max: plan.level_max,
        level_min: plan.level_min,
        checkpoints: plan.checkpoints,
        propose_timeout_ms: PROPOSE_TIMEOUT_MS,
        logger: lineLogger((level, line) =>
          level === 'info' ? this.#onInfoLine(line) : this.#world.trace(`${this.id} warns: ${line}`),
        ),
        limits: plan.limits,
        runtime: this.#runtime(),
        onFailure: (error) => this.#fail(error),
      });
      if (!this.alive) return;
      this.node = node;
      this.#started(log);
      this.#checkSuspensions(node, log).catch((error: unknown) => this.#fail(error as Error));
      this.#appendSynthetic(synthetic, log);
      this.#makeCheckpoints(node);
      this.#service = this.#world.application?.serve?.(this, node, this.#environment()) ?? null;
    } catch (error) {
      this.#startFailed(error);
    }
  }

  #beginAfterDamage(log: LogEngine): Promise<void> {
    const incarnation = this.#world
      .random('ids')
      .integer(0, 2 ** 48 - 1)
      .toString(16)
      .padStart(16, '0');
    return appendDurably(log, recordsAfterDamage(incarnation));
  }

  /** Kills the process at once. */
  kill(): void {
    this.alive = false;
    this.#files.kill();
    this.#service?.killed();
  }

  /** Shuts the process down gracefully. */
  async stop(): Promise<void> {
    if (this.#world.random('restarts').chance(TRANSFER_CHANCE)) await this.#transferLeadership();
    if (!this.alive) return;
    this.#stopping = true;
    this.#synthetic?.stop();
    this.#service?.stop();
    try {
      await this.node?.close();
      await this.log?.close();
    } catch (error) {
      if (!this.#has_injected_error) this.#world.report(error);
    }
  }

  /** Runs a callback in the process, as soon as the process is not paused. */
  deliver(run: () => void): void {
    if (this.alive) this.#machine.deliver(this, run);
  }

  sent(types: readonly PeerMessage['type'][]): void {
    const { faults } = this.#world.plan;
    for (const type of types) {
      if (type === 'fetch') this.#world.sometimes('missing entries are fetched');
      if (type === 'promise' && this.alive) this.#world.duels.onPromise(this.#machine);
      const probability =
        type === 'promise'
          ? faults.crash_after_promise
          : type === 'accepted'
            ? faults.crash_after_accepted
            : type === 'heartbeat_reply'
              ? faults.crash_after_grant
              : 0;
      if (!this.alive || !this.#world.strikes('crashes after messages', probability)) continue;
      this.#world.sometimes(`a crash after: ${type}`);
      this.#machine.crash();
    }
  }

  onHelloAccepted(by: number, sent_report: NodeReport): void {
    this.#machine.onReportStored(by, sent_report);
  }

  onConnectionLost(): void {
    this.#world.sometimes('a connection is lost');
  }

  duration_ms(operation: FileOperation): number {
    return this.#machine.duration_ms(operation);
  }

  failureOf(operation: FileOperation, grows: boolean): FailureCode | null {
    const { faults } = this.#world.plan;
    if (grows && this.#machine.full) {
      this.#has_injected_error = true;
      return 'ENOSPC';
    }
    const probability = operation === 'write' ? faults.write_error : operation === 'sync' ? faults.sync_error : 0;
    if (!this.#world.strikes('disk faults', probability)) return null;
    this.#has_injected_error = true;
    this.#world.sometimes(`a ${operation} fails`);
    return 'EIO';
  }

  failed(code: FailureCode): void {
    if (code === 'EIO') this.#disk_failed = true;
  }

  onOperation(operation: FileOperation, from: string, to: string): void {
    const { faults } = this.#world.plan;
    if (operation === 'rename') {
      if (to.endsWith('.seg')) this.#world.sometimes('the log rolls over to a new segment');
      if (to.endsWith('.old')) this.#world.sometimes('a dead segment is retired');
      if (from.endsWith('.old')) this.#world.sometimes('a retired segment becomes the spare');
    }
    const names =
      operation === 'create' || operation === 'rename' || operation === 'unlink' || operation === 'syncFolder';
    const probability = names ? faults.crash_at_name : operation === 'sync' ? faults.crash_at_sync : 0;
    if (!this.alive || !this.#world.strikes('disk faults', probability)) return;
    this.#world.sometimes(names ? 'a crash at a folder operation' : 'a crash before a sync');
    this.#machine.crash();
  }

  /** Checks the value against the other replicas, then applies it to the store's state machine. */
  apply(group: number, instance: number, commands: readonly Command[]): readonly unknown[] {
    // A killed process may finish its turn. Code that awaits one of these results must never continue.
    if (!this.alive) return commands.map(() => new Promise(() => undefined));
    const value = enclosingValue(commands);
    this.#world.checker(group).applied(this.id, instance, this.appliedThrough(group), value, commands);
    this.#applied[group] = instance;
    const results =
      this.#world.application?.apply?.(this, group, instance, commands) ?? this.store.apply(group, instance, commands);
    this.#world.application?.applied?.(this, group, instance, commands);
    const { role, ballot } = this.node?.status(group) ?? { role: '', ballot: 0 };
    if (role === 'leader' && commands.length > 0 && originOf(value) !== ballot) {
      this.#world.sometimes('a leader applies a value from another ballot');
    }
    return results;
  }

  snapshot(group: number): Uint8Array[] {
    this.#world.sometimes('a checkpoint is created');
    return this.store.snapshot(group);
  }

  retention(group: number): Uint8Array[] {
    return this.store.retention(group);
  }

  firstNeeded(group: number): number {
    return this.store.firstNeeded(group);
  }

  restore(group: number, snapshot: Uint8Array, retention: Uint8Array): void {
    if (this.alive) this.store.restore(group, snapshot, retention);
  }

  reindex(group: number, instance: number, commands: readonly Command[]): void {
    if (!this.alive) return;
    this.#world.sometimes('an instance is reindexed');
    this.store.reindex(group, instance, commands);
  }

  restored(group: number): void {
    if (!this.alive || this.log === null) return;
    const before = this.#applied[group] ?? 0;
    this.#world.sometimes(this.node === null ? 'a restart from a checkpoint' : 'a received checkpoint is installed');
    const { instance = 0 } = new CheckpointStore(this.log).record(group) ?? {};
    if (instance <= before)
      this.#world.violation(`replica ${this.id} restored checkpoint ${instance} after applying instance ${before}`);
    this.#applied[group] = instance;
    this.store.restored(group);
  }

  /** Drops the items that all consumer groups have acknowledged. */
  trim(): void {
    trimAll(this.store, () => CONSUMER_GROUPS);
  }

  /** Traces the role changes since the last call. */
  watchRoles(): void {
    this.#roles.forEach((before, group) => {
      const status = this.node?.status(group);
      if (status === undefined || status.role === before) return;
      this.#roles[group] = status.role;
      this.#world.trace(`${this.id} becomes ${status.role} of group ${group} at ballot ${status.ballot}`);
      if (status.role === 'leader') this.#world.sometimes('an election is won');
    });
  }

  #runtime(): Runtime {
    const { network } = this.#world;
    const random = this.#world.random('ids');
    return {
      ...this.#environment(),
      every: (interval_ms, run) => this.#every(interval_ms, run),
      atEndOfTurn: (run) => this.timeline.after(0, () => this.deliver(run)),
      seed: () => random.integer(0, 2 ** 32 - 1),
      connect: async (options) => {
        if (!this.alive) await new Promise(() => undefined);
        return network.connect(this, options);
      },
    };
  }

  #environment(): Environment {
    return {
      monotonic_ms: () => this.#machine.monotonic_ms(),
      wall_ms: () => this.#machine.wall_ms(),
      after: (delay_ms, run) => this.#later(delay_ms, run),
      random: () => this.#world.random('ids').integer(0, 2 ** 48 - 2),
    };
  }

  #every(interval_ms: number, run: () => void): () => void {
    let stopped = false;
    const next = (): void => {
      this.timeline.after(interval_ms * this.#world.random('timers').between(0.95, 1.2), () =>
        this.deliver(() => {
          if (stopped) return;
          run();
          next();
        }),
      );
    };
    next();
    return () => {
      stopped = true;
    };
  }

  #later(delay_ms: number, run: () => void): () => void {
    let cancelled = false;
    this.timeline.after(delay_ms * this.#world.random('timers').between(1, 1.2), () =>
      this.deliver(() => {
        if (!cancelled) run();
      }),
    );
    return () => {
      cancelled = true;
    };
  }

  #started(log: LogEngine): void {
    const world = this.#world;
    world.trace(`${this.id} started: applied ${this.#applied.join(', ')}, ${log.recovery.torn_bytes} bytes torn`);
    if (log.recovery.torn_bytes > 0) world.sometimes('a torn tail is wiped');
    const unsure = this.#applied.some((applied, group) => (log.bounds(group)?.last ?? 0) > applied);
    if (unsure) world.sometimes('a restart with values not known to be chosen');
  }

  /**
   * Checks that a group which has started with a damaged entry is suspended. Otherwise it forgets its later votes, which
   * shows only if their values are needed before it has learned them again.
   */
  async #checkSuspensions(node: PaxosNode, log: LogEngine): Promise<void> {
    const served = log.recovery.corrupt.flatMap(({ group, instance }) => {
      if (group === null || instance === null || group >= this.#world.plan.groups) return [];
      const { is_suspended, first_retained } = node.status(group);
      return is_suspended || instance < first_retained ? [] : { group, instance };
    });
    for (const { group, instance } of served) {
      if (await isUnreadable(log, group, instance))
        this.#world.violation(`replica ${this.id} serves group ${group} without its entry ${instance}`);
    }
  }

  async #transferLeadership(): Promise<void> {
    const groups = (await this.node?.leader_transfers.transferAll()) ?? 0;
    if (groups > 0) this.#world.sometimes('leadership is transferred');
  }

  #onRepairLine(line: string): void {
    this.#world.trace(`${this.id} logs: ${line}`);
    for (const [pattern, path] of REPAIRS) if (pattern.test(line)) this.#world.sometimes(path);
  }

  #onInfoLine(line: string): void {
    this.#world.trace(`${this.id} logs: ${line}`);
    if (/^fetching damaged entries/.test(line)) {
      this.#world.sometimes('damaged entries are fetched');
    } else if (/^fetching entries for a checkpoint/.test(line)) {
      this.#world.sometimes('entries are fetched for a received checkpoint');
      this.#crashAnother();
    } else if (/^receiving checkpoint .* received_bytes=[1-9]/.test(line)) {
      this.#world.sometimes('a checkpoint transfer resumes');
    } else if (/^receiving checkpoint .* received_bytes=0 /.test(line)) {
      this.#world.sometimes('a checkpoint transfer starts');
    }
  }

  /**
   * Crashes another replica, whose disk may then be wiped. Losing a disk is most dangerous while this replica fetches
   * entries for a checkpoint.
   */
  #crashAnother(): void {
    const { machines, plan } = this.#world;
    const random = this.#world.random('restarts');
    if (!this.#world.strikes('restarts', plan.faults.wipe > 0 ? CRASH_WHILE_FETCHING_CHANCE : 0)) return;
    random.pick(machines.filter((machine) => machine !== this.#machine)).crash(true);
  }

  #makeCheckpoints(node: PaxosNode): void {
    const { plan } = this.#world;
    const random = this.#world.random('checkpoints');
    this.#later(random.wait(plan.load.checkpoint_mean_ms), () => {
      if (this.#stopping) return;
      this.trim();
      void node.checkpoint();
      this.#makeCheckpoints(node);
    });
  }

  #appendSynthetic(synthetic: SyntheticWriter, log: LogEngine): void {
    const { plan } = this.#world;
    const random = this.#world.random('synthetic records');
    this.#later(random.wait(plan.load.synthetic_mean_ms), () => {
      if (this.#stopping) return;
      if (log.low_on_space) this.#world.sometimes('a log is low on space');
      this.#noteRewriting(log);
      try {
        synthetic.append(() => !this.#disk_failed);
      } catch (error) {
        if (!(error instanceof PhxError) || error.code !== 'LOG_FULL') {
          this.#world.report(error);
          return;
        }
        this.#world.sometimes('a log is full');
      }
      this.#appendSynthetic(synthetic, log);
    });
  }

  #noteRewriting(log: LogEngine): void {
    const { rewritten_bytes } = log.stats();
    if (rewritten_bytes > this.#rewritten_bytes) this.#world.sometimes('a sparse segment is rewritten');
    this.#rewritten_bytes = rewritten_bytes;
  }

  #startFailed(error: unknown): void {
    if (!this.alive) return;
    this.#world.trace(`${this.id} failed to start: ${String(error)}`);
    const code = error instanceof PhxError ? error.code : '';
    if (this.#machine.damaged && code === 'LOG_CORRUPT') {
      this.#world.sometimes('a damaged log is detected at startup');
      this.#machine.quarantineLog();
    } else if (this.#has_injected_error && code.startsWith('LOG_') && code !== 'LOG_CORRUPT') {
      this.#world.sometimes('a start fails');
      this.#machine.end(false);
    } else {
      this.#world.violation(`replica ${this.id} failed to start: ${String(error)}`);
    }
  }

  /** Handles a fatal error of the node or the log. It fails the run unless an injected fault explains it. */
  #fail(error: Error): void {
    if (!this.alive || this.#stopping) return;
    if (
      error instanceof Violation ||
      !(this.#has_injected_error || this.isExplainedByDamage(error)) ||
      !(error instanceof PhxError)
    ) {
      this.#world.report(
        error instanceof Violation ? error : new Error(`replica ${this.id} failed unexpectedly`, { cause: error }),
      );
      return;
    }
    this.#stopping = true;
    this.#world.sometimes('a replica stops after its disk failed');
    this.#world.trace(`${this.id} stops: ${error.message}`);
    this.timeline.after(this.#world.random('restarts').wait(EXIT_DELAY_MEAN_MS), () => {
      if (this.alive) this.#machine.end(false);
    });
  }
}

/** Recovers the value that contains `commands`, up to the end of the last one. All no-ops map to the same value. */
function enclosingValue(commands: readonly Command[]): Uint8Array {
  const [first] = commands;
  const last = commands.at(-1);
  if (first === undefined || last === undefined) return noopValue(NO_BALLOT);
  const { buffer, byteOffset } = first.bytes;
  const start = byteOffset - first.offset;
  return new Uint8Array(buffer, start, last.bytes.byteOffset + last.bytes.length - start);
}
