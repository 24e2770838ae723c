/** One process of a replica: the production log, node and state machine on the machine's clock, disk and network. */
import { lineLogger } from '../../src/ts/common/logger.js';
import { PhxError } from '../../src/ts/errors.js';
import { logIdentity } from '../../src/ts/paxos/bootstrap/identity.js';
import { recordsAfterDamage } from '../../src/ts/paxos/bootstrap/node_records.js';
import type { NodeReport } from '../../src/ts/paxos/bootstrap/node_report.js';
import { appendDurably, CheckpointStore } from '../../src/ts/paxos/checkpoint/store.js';
import { NO_BALLOT } from '../../src/ts/paxos/core/ballot.js';
import { noopValue, originOf } from '../../src/ts/paxos/core/value.js';
import { PaxosNode } from '../../src/ts/paxos/node.js';
import { startupCorrectionPolicy } from '../../src/ts/paxos/repair/entry_repair.js';
import type { Command, StateMachine } from '../../src/ts/paxos/replicated_log.js';
import type { Runtime } from '../../src/ts/paxos/runtime.js';
import { entryOf, MARK_LEARNED, type StoredEntry } from '../../src/ts/paxos/storage/records.js';
import type { PeerMessage } from '../../src/ts/paxos/transport/codec.js';
import { StoreStateMachine } from '../../src/ts/store/state/state_machine.js';
import type { LogEngine } from '../../src/ts/wal/engine.js';
import { openPortable } from '../../src/ts/wal/portable.js';
import { LogRepair } from '../../src/ts/wal/repair/log_repair.js';
import type { ScrubStats } from '../../src/ts/wal/repair/scrubber.js';
import { trimAll } from '../store/trim_all.js';
import { Ballast } from './ballast.js';
import { Violation } from './checker.js';
import { type Call, type FailureCode, type FilesHost, TimedFiles } from './files.js';
import type { Machine } from './machine.js';
import type { Endpoint } from './network.js';
import type { Timeline } from './timeline.js';
import { CONSUMER_GROUPS } from './workload.js';
import type { World } from './world.js';

const PROPOSE_TIMEOUT_MS = 1_500;
/** A process whose node failed lives on for so long. */
const LAST_WORDS_MEAN_MS = 20;
/** Of the fetches for a checkpoint in runs in which disks are lost, those at which another replica crashes. */
const CRASH_WHILE_FETCHING = 0.8;
/** Of the clean stops, those that hand the leadership over first. */
const HANDS_OVER = 0.7;
/** Rare paths, by the line that a repair logs. */
const REPAIRS: readonly (readonly [RegExp, string])[] = [
  [/corrected the header/, 'a header is corrected'],
  [/corrected the record/, 'a body is corrected'],
  [/with a peer's copy/, 'a running replica fetches a damaged entry'],
  [/replaced the damaged checkpoint/, 'a damaged checkpoint is replaced'],
  [/covered unreadable bytes/, 'a hole is covered'],
];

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
  /** A call of its failed: that it stops is no wonder. */
  #excused = false;
  /** It heard that a write or sync failed: from then on nothing may be reported durable. */
  #disk_failed = false;
  #stopping = false;
  #ballast: Ballast | null = null;
  #rewritten_bytes = 0;
  /** Applied votes whose records were erased. */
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

  /** Whether it can answer anybody now. */
  get awake(): boolean {
    return this.alive && this.node !== null && !this.#stopping && !this.#machine.paused;
  }

  /** Whether it takes part in votes now. */
  get votes(): boolean {
    return this.alive && this.node?.votes === true;
  }

  /** Whether entries are fetched for a checkpoint that it was brought. */
  get fetches(): boolean {
    return this.alive && this.#applied.some((_, group) => this.node?.status(group).fetches === true);
  }

  /** Whether it says that another replica may lose its disk. */
  get ready(): boolean {
    return this.votes && this.node?.not_ready_reason === '';
  }

  /** What its scrubber has done, null until it runs. */
  get scrubbed(): ScrubStats | null {
    return this.node?.background_repair?.stats ?? null;
  }

  /** Whether damage to its log explains the error of a read. */
  mayMeet(error: unknown): boolean {
    const { damaged, has_flipped } = this.#machine;
    return (damaged || has_flipped) && error instanceof PhxError && error.code === 'LOG_CORRUPT';
  }

  /** The record of this entry was erased. If it was a vote, the repaired log has to hold a vote that is as good. */
  expectVote(group: number, vote: StoredEntry): void {
    const is_vote = vote.chosen_through < vote.instance + MARK_LEARNED;
    if (is_vote && vote.instance <= this.appliedThrough(group)) this.#erased_votes.push({ group, vote });
  }

  /** Checks the votes of `expectVote`, except those that a checkpoint covers. */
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

  /** Whether it stands for election. */
  stands(group: number): boolean {
    return this.alive && this.node?.status(group).role === 'candidate';
  }

  async start(): Promise<void> {
    const { plan } = this.#world;
    const { identity } = this.#machine;
    try {
      const logger = lineLogger((_level, line) => this.#repaired(line));
      const repair = new LogRepair({ folder: 'log', identity: logIdentity(identity), logger, files: this.#files });
      const openEngine = (): Promise<LogEngine> =>
        openPortable(
          { folder: 'log', identity: logIdentity(identity), segment_bytes: plan.segment_bytes },
          {
            files: this.#files,
            clock_ms: () => this.timeline.now_ms,
            later: (delay_ms, run) => this.#later(delay_ms, run),
          },
        );
      const log = await repair.open(openEngine, startupCorrectionPolicy(plan.groups));
      this.log = log;
      if (this.#machine.set_aside && log.groups().length === 0) await this.#beginAfterDamage(log);
      const ballast = new Ballast(this.#world, this.#machine.ballast, log, (error) => this.#fail(error));
      this.#ballast = ballast;
      await ballast.check();
      const node = await PaxosNode.start({
        identity,
        replicas: this.#machine.replicas,
        listen_host: '',
        log,
        repair,
        scrub: plan.scrub,
        stateMachine: this,
        core: plan.core,
        checkpoints: plan.checkpoints,
        propose_timeout_ms: PROPOSE_TIMEOUT_MS,
        logger: lineLogger((level, line) =>
          level === 'info' ? this.#informed(line) : this.#world.trace(`${this.id} warns: ${line}`),
        ),
        limits: plan.limits,
        runtime: this.#runtime(),
        onFailure: (error) => this.#fail(error),
      });
      if (!this.alive) return;
      this.node = node;
      this.#started(log);
      this.#growBallast(ballast, log);
      this.#makeCheckpoints(node);
    } catch (error) {
      this.#startFailed(error);
    }
  }

  #beginAfterDamage(log: LogEngine): Promise<void> {
    const birth = this.#world.random
      .integer(0, 2 ** 48 - 1)
      .toString(16)
      .padStart(16, '0');
    return appendDurably(log, recordsAfterDamage(birth));
  }

  /** Ends the process at once. */
  kill(): void {
    this.alive = false;
    this.#files.kill();
  }

  /** Ends it as an operator does; resolves when it is over. */
  async stop(): Promise<void> {
    if (this.#world.random.chance(HANDS_OVER)) await this.#handOver();
    if (!this.alive) return;
    this.#stopping = true;
    this.#ballast?.stop();
    try {
      await this.node?.close();
      await this.log?.close();
    } catch (error) {
      if (!this.#excused) this.#world.report(error);
    }
  }

  /** Runs what the process does next, once it can. */
  deliver(run: () => void): void {
    if (this.alive) this.#machine.deliver(this, run);
  }

  sent(types: readonly PeerMessage['type'][]): void {
    const { faults } = this.#world.plan;
    for (const type of types) {
      if (type === 'fetch') this.#world.sometimes('a gap is fetched');
      if (type === 'promise' && this.alive) this.#world.duels.promised(this.#machine);
      const probability =
        type === 'promise'
          ? faults.crash_after_promise
          : type === 'accepted'
            ? faults.crash_after_accepted
            : type === 'heartbeat_reply'
              ? faults.crash_after_grant
              : 0;
      if (!this.alive || !this.#world.strikes(probability)) continue;
      this.#world.sometimes(`a crash after: ${type}`);
      this.#machine.crash();
    }
  }

  welcomed(by: number, told: NodeReport): void {
    this.#machine.remembered(by, told);
  }

  lost(): void {
    this.#world.sometimes('a connection is lost');
  }

  duration_ms(call: Call): number {
    return this.#machine.duration_ms(call);
  }

  failureOf(call: Call, grows: boolean): FailureCode | null {
    const { faults } = this.#world.plan;
    if (grows && this.#machine.full) {
      this.#excused = true;
      return 'ENOSPC';
    }
    const probability = call === 'write' ? faults.write_error : call === 'sync' ? faults.sync_error : 0;
    if (!this.#world.strikes(probability)) return null;
    this.#excused = true;
    this.#world.sometimes(`a ${call} fails`);
    return 'EIO';
  }

  failed(code: FailureCode): void {
    if (code === 'EIO') this.#disk_failed = true;
  }

  called(call: Call, from: string, to: string): void {
    const { faults } = this.#world.plan;
    if (call === 'rename') {
      if (to.endsWith('.seg')) this.#world.sometimes('the log goes on in another segment');
      if (to.endsWith('.old')) this.#world.sometimes('a dead segment is retired');
      if (from.endsWith('.old')) this.#world.sometimes('a retired segment becomes the spare');
    }
    const names = call === 'create' || call === 'rename' || call === 'unlink' || call === 'syncFolder';
    const probability = names ? faults.crash_at_name : call === 'sync' ? faults.crash_at_sync : 0;
    if (!this.alive || !this.#world.strikes(probability)) return;
    this.#world.sometimes(names ? 'a crash at a change of names' : 'a crash before a sync');
    this.#machine.crash();
  }

  /** The state machine, watched. */
  apply(group: number, instance: number, commands: readonly Command[]): readonly unknown[] {
    if (!this.alive) return commands.map(() => null);
    const value = valueBehind(commands);
    this.#world.checker(group).applied(this.id, instance, this.appliedThrough(group), value);
    this.#applied[group] = instance;
    const results = this.store.apply(group, instance, commands);
    const { role, ballot } = this.node?.status(group) ?? { role: '', ballot: 0 };
    if (role === 'leader' && commands.length > 0 && originOf(value) !== ballot) {
      this.#world.sometimes('a leader applies a value of another leadership');
    }
    return results;
  }

  snapshot(group: number): Uint8Array[] {
    this.#world.sometimes('a checkpoint is made');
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
    this.#world.sometimes('an instance is indexed again');
    this.store.reindex(group, instance, commands);
  }

  restored(group: number): void {
    if (!this.alive || this.log === null) return;
    const before = this.#applied[group] ?? 0;
    this.#world.sometimes(this.node === null ? 'a restart from a checkpoint' : 'a snapshot is installed');
    const { instance = 0 } = new CheckpointStore(this.log).record(group) ?? {};
    if (instance <= before) this.#world.violation(`replica ${this.id} goes back from ${before} to ${instance}`);
    this.#applied[group] = instance;
    this.store.restored(group);
  }

  /** Lets go of the items that all consumers acknowledged. */
  trim(): void {
    trimAll(this.store, () => CONSUMER_GROUPS);
  }

  /** Notes what became of its roles. */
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
    const { random, network } = this.#world;
    return {
      monotonic_ms: () => this.#machine.monotonic_ms(),
      wall_ms: () => this.#machine.wall_ms(),
      every: (interval_ms, run) => this.#every(interval_ms, run),
      atEndOfTurn: (run) => this.timeline.after(0, () => this.deliver(run)),
      after: (delay_ms, run) => this.#later(delay_ms, run),
      seed: () => random.integer(0, 2 ** 32 - 1),
      connect: async (options) => {
        if (!this.alive) await new Promise(() => undefined);
        return network.connect(this, options);
      },
    };
  }

  #every(interval_ms: number, run: () => void): () => void {
    let stopped = false;
    const next = (): void => {
      this.timeline.after(interval_ms * this.#world.random.between(0.95, 1.2), () =>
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
    this.timeline.after(delay_ms * this.#world.random.between(1, 1.2), () =>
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
    if (unsure) world.sometimes('restart with values not known to be chosen');
  }

  async #handOver(): Promise<void> {
    const groups = (await this.node?.leader_transfers.transferAll()) ?? 0;
    if (groups > 0) this.#world.sometimes('the leadership is handed over');
  }

  #repaired(line: string): void {
    this.#world.trace(`${this.id} says: ${line}`);
    for (const [pattern, path] of REPAIRS) if (pattern.test(line)) this.#world.sometimes(path);
  }

  #informed(line: string): void {
    this.#world.trace(`${this.id} says: ${line}`);
    if (/^fetching damaged entries/.test(line)) {
      this.#world.sometimes('damaged entries are fetched');
    } else if (/^fetching entries for a checkpoint/.test(line)) {
      this.#world.sometimes('a gap below a snapshot');
      this.#endAnother();
    } else if (/^receiving checkpoint .* received_bytes=[1-9]/.test(line)) {
      this.#world.sometimes('a snapshot goes on from another replica');
    } else if (/^receiving checkpoint .* received_bytes=0 /.test(line)) {
      this.#world.sometimes('a snapshot is begun');
    }
  }

  /** While entries are fetched for a checkpoint, it is worst if another replica loses its disk: that happens when it starts again. */
  #endAnother(): void {
    const { random, machines, plan } = this.#world;
    if (!this.#world.strikes(plan.faults.wipe > 0 ? CRASH_WHILE_FETCHING : 0)) return;
    random.pick(machines.filter((machine) => machine !== this.#machine)).crash(true);
  }

  #makeCheckpoints(node: PaxosNode): void {
    const { random, plan } = this.#world;
    this.#later(random.wait(plan.load.checkpoint_mean_ms), () => {
      if (this.#stopping) return;
      this.trim();
      void node.checkpoint();
      this.#makeCheckpoints(node);
    });
  }

  #growBallast(ballast: Ballast, log: LogEngine): void {
    const { random, plan } = this.#world;
    this.#later(random.wait(plan.load.ballast_mean_ms), () => {
      if (this.#stopping) return;
      if (log.low_on_space) this.#world.sometimes('a log is low on space');
      this.#noteRewriting(log);
      try {
        ballast.grow(() => !this.#disk_failed);
      } catch (error) {
        if (!(error instanceof PhxError) || error.code !== 'LOG_FULL') {
          this.#world.report(error);
          return;
        }
        this.#world.sometimes('a log is full');
      }
      this.#growBallast(ballast, log);
    });
  }

  #noteRewriting(log: LogEngine): void {
    const { rewritten_bytes } = log.stats();
    if (rewritten_bytes > this.#rewritten_bytes) this.#world.sometimes('a sparse segment is rewritten');
    this.#rewritten_bytes = rewritten_bytes;
  }

  #startFailed(error: unknown): void {
    if (!this.alive) return;
    this.#world.trace(`${this.id} does not start: ${String(error)}`);
    const code = error instanceof PhxError ? error.code : '';
    if (this.#machine.damaged && code === 'LOG_CORRUPT') {
      this.#world.sometimes('a damaged log is noticed');
      this.#machine.setLogAside();
    } else if (this.#excused && code.startsWith('LOG_') && code !== 'LOG_CORRUPT') {
      this.#world.sometimes('a start fails');
      this.#machine.end(false);
    } else {
      this.#world.violation(`replica ${this.id} does not start: ${String(error)}`);
    }
  }

  /** The node says that it cannot go on. */
  #fail(error: Error): void {
    if (!this.alive || this.#stopping) return;
    if (error instanceof Violation || !(this.#excused || this.mayMeet(error)) || !(error instanceof PhxError)) {
      this.#world.report(error instanceof Violation ? error : new Error(`replica ${this.id} fails`, { cause: error }));
      return;
    }
    this.#stopping = true;
    this.#world.sometimes('a replica stops after its disk failed');
    this.#world.trace(`${this.id} stops: ${error.message}`);
    this.timeline.after(this.#world.random.wait(LAST_WORDS_MEAN_MS), () => {
      if (this.alive) this.#machine.end(false);
    });
  }
}

/** The head of the value from which the commands come; no-operations of any ballot look alike. */
function valueBehind(commands: readonly Command[]): Uint8Array {
  const [first] = commands;
  const last = commands.at(-1);
  if (first === undefined || last === undefined) return noopValue(NO_BALLOT);
  const { buffer, byteOffset } = first.bytes;
  const start = byteOffset - first.offset;
  return new Uint8Array(buffer, start, last.bytes.byteOffset + last.bytes.length - start);
}
