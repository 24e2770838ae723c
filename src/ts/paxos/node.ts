/**
 * The shell around the protocol core: performs its effects on log, connections and state machine, and feeds it with what comes
 * back. The work of one turn of the event loop leaves together: one append to the log, as a rule one frame to each peer.
 */
import { assert, PhxError } from '../errors.js';
import { BootstrapDriver } from './bootstrap/driver.js';
import { DurableProgress } from './bootstrap/durable_progress.js';
import { initialMemberCount, NODE_GROUP } from './bootstrap/node_records.js';
import { DEFAULT_CHECKPOINT_OPTIONS } from './checkpoint/checkpointer.js';
import { initialConfigurationOf } from './checkpoint/members_format.js';
import { catchUpReason, checkReplicaCount, NO_ID, replicaNumberOf } from './core/member_ids.js';
import type { Effect, Input, MembersChange } from './core/types.js';
import { ClockWatch } from './driver/clock_watch.js';
import { tell } from './driver/effect_logging.js';
import { type GroupStatus, groupStatus } from './driver/group_status.js';
import { LeaderTransfers } from './driver/leader_transfers.js';
import { MastersWatch } from './driver/leaderless_watch.js';
import { refusalError, Waiters } from './driver/pending_proposals.js';
import { commandsIn, LocalGroups } from './driver/recovery.js';
import { roundTrips } from './driver/round_trips.js';
import { PeerRouter } from './driver/router.js';
import { STALL_MIN_MS, Ticks } from './driver/ticks.js';
import { LeveledStateMachine } from './features/levels.js';
import { PeerLevels } from './features/peer_levels.js';
import { FeatureUpgrade } from './features/upgrade.js';
import { Membership } from './membership/membership.js';
import { DEFAULT_LIMITS, type PaxosNodeOptions } from './node_options.js';
import { BackgroundRepair } from './repair/background_repair.js';
import type { Applied, Mastership, Replica, ReplicatedLog } from './replicated_log.js';
import { PROCESS_RUNTIME, type Runtime } from './runtime.js';
import { Snapshots } from './state_transfer/coordinator.js';
import { isSnapshotMessage } from './state_transfer/messages.js';
import { FetchService } from './storage/fetch_service.js';
import { LogWriter } from './storage/log_writer.js';
import { recordOf } from './storage/records.js';
import { Values } from './storage/values.js';
import type { PeerMessage } from './transport/codec.js';

const WATCH_MS = 500;

export class PaxosNode implements ReplicatedLog {
  readonly self: number;
  readonly groups: number;
  readonly membership: Membership;
  readonly router: PeerRouter;
  readonly upgrade: FeatureUpgrade;
  readonly background_repair: BackgroundRepair | null;
  readonly #options: PaxosNodeOptions;
  readonly #machine: LeveledStateMachine;
  readonly #peer_levels: PeerLevels;
  readonly #runtime: Runtime;
  readonly #restored: LocalGroups;
  readonly #values: Values;
  readonly #waiters = new Waiters();
  readonly #dirty = new Set<number>();
  readonly #fetches: FetchService;
  readonly leader_transfers: LeaderTransfers;
  readonly #masters: MastersWatch;
  readonly #clocks: ClockWatch;
  readonly #writer: LogWriter;
  readonly #snapshots: Snapshots;
  readonly #position: DurableProgress;
  readonly #bootstrap: BootstrapDriver;
  readonly #ticks: Ticks;
  readonly #stopWatch: () => void;
  #scheduled = false;
  /** From the moment on in which it begins to close: what fails meanwhile closes nothing again. */
  #closed = false;
  #closing: Promise<void> | null = null;

  private constructor(
    options: PaxosNodeOptions,
    runtime: Runtime,
    restored: LocalGroups,
    machine: LeveledStateMachine,
  ) {
    const { groups, checkpoints } = restored;
    const { log, limits = DEFAULT_LIMITS } = options;
    this.#options = options;
    this.#runtime = runtime;
    this.#machine = machine;
    this.#values = new Values(log, limits.value_cache_bytes_max, (group, instance) =>
      this.background_repair?.onDamaged(group, instance),
    );
    this.#restored = restored;
    this.self = options.identity.replica;
    this.groups = groups.length;
    this.#ticks = new Ticks(groups.length, runtime, (late_ms) => this.#tick(late_ms));
    this.#masters = new MastersWatch(groups.length);
    this.leader_transfers = new LeaderTransfers({
      isConnected: (place) => this.#bootstrap.isConnected(place),
      ask: (group, to) => {
        const asked = !this.#closed && this.#votesIn(group);
        if (asked) this.#step(group, { type: 'transfer', to });
        return asked;
      },
      groups,
      runtime,
      core: options.core,
    });
    this.#clocks = new ClockWatch(runtime, options.core.lease_margin_ms, options.logger);
    this.#fetches = new FetchService({
      log,
      checkpoints,
      learn_bytes_max: limits.learn_bytes_max,
      logger: options.logger,
      answer: (to, group, message) => this.#answer(to, group, message),
      onMissing: (to, group) => this.#offer(to, group),
    });
    this.#writer = new LogWriter(
      log,
      (group, append) => this.#onDurable(group, append),
      (error) => {
        this.#bootstrap.close(error);
        options.onFailure(error);
      },
      limits.batch_bytes_max,
    );
    this.#snapshots = new Snapshots({
      log,
      restored,
      place: this.self,
      logger: options.logger,
      part_bytes_max: limits.part_bytes_max,
      monotonic_ms: () => runtime.monotonic_ms(),
      takesPart: () => this.#bootstrap.participates,
      send: (to, group, message) => this.#answer(to, group, message),
      settle: (group) => {
        this.#waiters.rejectGroup(group, refusalError('PROPOSE_TIMEOUT'));
        return this.#writer.settled(group);
      },
      serve: (group, fetch) => this.#fetches.serve(group, fetch),
      goOn: (group, inputs) => this.#goOn(group, inputs),
      onFailure: (error) => this.#fail(error),
    });
    this.#position = new DurableProgress(log, restored.chosen_through);
    this.#bootstrap = this.#makeBootstrapDriver();
    this.router = new PeerRouter({
      groups,
      bootstrap: this.#bootstrap,
      logger: options.logger,
      isSuspended: (group) => this.#snapshots.isSuspended(group),
      isConfigured: (place) => this.membership.isConfigured(place),
      waiting_bytes: () => this.#writer.waiting_bytes,
      lacksSpace: () => log.low_on_space,
      take: (group, from, message) => {
        this.background_repair?.receive(group, message);
        if (isSnapshotMessage(message)) this.#orDie(() => this.#snapshots.receive(from, group, message));
        else this.#step(group, { type: 'message', from, message });
      },
    });
    this.membership = new Membership({
      restored,
      replica: this.self,
      replicas: options.replicas,
      setAddresses: (replicas) => this.router.readdress(replicas),
      setMayLead: (allowed) => this.#stepAll(() => ({ type: 'standing', allowed })),
      bootstrap: this.#bootstrap,
      logger: options.logger,
      monotonic_ms: () => runtime.monotonic_ms(),
      atEndOfTurn: (run) => runtime.atEndOfTurn(() => this.#orDie(run)),
      changeMembers: (group, change) => this.#changeMembers(group, change),
      transferLeadership: () => this.leader_transfers.transferAll(),
    });
    this.#peer_levels = new PeerLevels(this.#bootstrap, machine);
    this.upgrade = new FeatureUpgrade({
      log: this,
      machine,
      peers: this.#peer_levels,
      configurations: () => this.membership.newest,
      logger: options.logger,
    });
    this.background_repair = this.#makeBackgroundRepair();
    this.#stopWatch = runtime.every(WATCH_MS, () => this.#watch());
    this.#ticks.start();
  }

  /**
   * Replays the log into the state machine, records who this replica is, then listens. It takes part in its groups once it
   * may vote. Throws LOG_CORRUPT, CONFIG, and what the log fails with.
   */
  static async start(options: PaxosNodeOptions): Promise<PaxosNode> {
    const runtime = options.runtime ?? PROCESS_RUNTIME;
    const { identity, log, core, level_max = 0 } = options;
    const stateMachine = new LeveledStateMachine(options.stateMachine, identity.groups, level_max);
    checkReplicaCount(options.replicas.length);
    const restored = await LocalGroups.read({
      log,
      groups: identity.groups,
      founders: initialConfigurationOf(initialMemberCount(log, options.replicas.length), options.replicas),
      stateMachine,
      core,
      checkpoints: options.checkpoints ?? DEFAULT_CHECKPOINT_OPTIONS,
      runtime,
      repair: options.repair,
    });
    const node = new PaxosNode(options, runtime, restored, stateMachine);
    try {
      await node.#bootstrap.start();
      const connections = await runtime.connect({
        identity,
        replicas: node.membership.address_book,
        listen_host: options.listen_host,
        logger: options.logger,
        handshake_handler: node.#peer_levels,
        receive: (from, received) => {
          if (!node.#closed) node.router.receive(from, received);
        },
      });
      node.router.open(connections);
    } catch (error) {
      await node.close();
      throw error;
    }
    node.#bootstrap.listening();
    return node;
  }

  get replicas(): readonly Replica[] {
    return this.membership.replicas;
  }

  mastership(group: number): Mastership {
    if (this.#closed || !this.#takesPart(group)) return { role: 'unknown' };
    this.#watchClock();
    const core = this.#restored.at(group);
    if (core.isMaster(this.#runtime.monotonic_ms())) return { role: 'master' };
    const master = core.leader === null ? this.self : replicaNumberOf(core.leader);
    return master === this.self ? { role: 'unknown' } : { role: 'follower', master };
  }

  propose(group: number, command: readonly Uint8Array[], level = 0): Promise<Applied> {
    if (this.#closed) return Promise.reject(new PhxError('CLOSED', 'this node is closed'));
    if (!this.#votesIn(group)) return Promise.reject(refusalError('NO_MASTER'));
    if (level > this.featureLevel(group)) {
      const message = `this needs feature level ${level}: upgrade every replica, then raise the level (docs/upgrades.md)`;
      return Promise.reject(new PhxError('UNSUPPORTED', message));
    }
    const bytes = command.reduce((sum, part) => sum + part.length, 0);
    const { id, applied } = this.#waiters.add(group);
    this.#step(group, { type: 'propose', proposal: { id, parts: command, bytes, deadline_ms: this.#deadlineMs() } });
    return applied;
  }

  get initial_level(): number {
    return this.#bootstrap.initial_level;
  }

  featureLevel(group: number): number {
    return this.#machine.levelOf(group);
  }

  #deadlineMs(): number {
    return this.#runtime.monotonic_ms() + this.#options.propose_timeout_ms;
  }

  #changeMembers(group: number, change: MembersChange): Promise<Applied> {
    if (!this.#votesIn(group)) return Promise.reject(refusalError('NO_MASTER'));
    const { id, applied } = this.#waiters.add(group);
    this.#step(group, { type: 'change_members', id, deadline_ms: this.#deadlineMs(), change });
    return applied;
  }

  value(group: number, instance: number): Uint8Array | Promise<Uint8Array> {
    return this.#values.get(group, instance);
  }

  appliedThrough(group: number): number {
    return this.#restored.at(group).applied_through;
  }

  /**
   * Makes the checkpoints that are due and truncates the log below them; resolves to their number. To be called from time
   * to time, after the state machine let go of what nobody needs.
   */
  async checkpoint(): Promise<number> {
    try {
      const made = await this.#restored.checkpointer.run();
      for (let group = 0; group < this.groups; group += 1) {
        this.#step(group, { type: 'retained', from: this.#restored.checkpoints.record(group)?.first_retained ?? 1 });
      }
      return made;
    } catch (error) {
      this.#fail(error);
      return 0;
    }
  }

  status(group: number): GroupStatus {
    const record = this.#restored.checkpoints.record(group);
    return groupStatus(this.#restored.at(group), record, this.#snapshots.statusOf(group), this.#runtime.monotonic_ms());
  }

  /** Whether this replica knows that its cluster has formed. */
  get is_bootstrapped(): boolean {
    return this.#bootstrap.report().formed !== null;
  }

  /** Whether it takes part in votes. */
  get votes(): boolean {
    return this.#bootstrap.may_vote;
  }

  /** What keeps this replica from voting or from counting like any other, for people; if empty, another one may lose its disk. */
  get not_ready_reason(): string {
    const { not_ready_reason: obstacle } = this.#bootstrap;
    return obstacle || this.#snapshots.obstacle || (this.votes ? catchUpReason(this.#restored.groups) : '');
  }

  /** See round_trips.ts. */
  get round_trips(): ReadonlyMap<number, number> {
    return roundTrips(this.#restored.groups);
  }

  /** Leaves the protocol: waiting proposals reject with CLOSED. The log stays open, it belongs to the caller. */
  close(): Promise<void> {
    this.#closed = true;
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    this.#ticks.stop();
    this.#stopWatch();
    this.#writer.close();
    this.#restored.checkpointer.close();
    this.#fetches.close();
    this.#snapshots.close();
    this.background_repair?.close();
    this.leader_transfers.giveUp();
    const closed = new PhxError('CLOSED', 'this node is closed');
    this.#bootstrap.close(closed);
    await this.router.close();
    this.#waiters.rejectAll(closed);
  }

  #makeBackgroundRepair(): BackgroundRepair | null {
    const { log, repair, scrub } = this.#options;
    if (repair === undefined) return null;
    return new BackgroundRepair({
      log,
      repair,
      scrub,
      restored: this.#restored,
      place: this.self,
      isConnected: (place) => this.#bootstrap.isConnected(place),
      send: (to, group, message) => this.#answer(to, group, message),
      checkpoint: () => this.checkpoint(),
      after: (delay_ms, run) => this.#runtime.after(delay_ms, run),
      onFailure: (error) => this.#fail(error),
    });
  }

  #makeBootstrapDriver(): BootstrapDriver {
    const { identity, replicas, log, logger, form_with_majority } = this.#options;
    return new BootstrapDriver({
      replica: identity.replica,
      replicas,
      log,
      logger,
      progress: this.#position,
      runtime: this.#runtime,
      form_with_majority: form_with_majority ?? false,
      level_max: this.#machine.level_max,
      write: (record, records) => {
        this.#writer.add(NODE_GROUP, record, records);
        this.#writer.flush();
      },
      onIdentityChanged: () => this.router.reintroduce(),
      onReportChanged: () => this.router.tell(),
      onBootstrapped: (founders) => this.membership.onBootstrapped(founders),
      onMayVote: () => {
        this.#stepAll((group) => ({ type: 'named', self: this.#bootstrap.idIn(group) }));
        this.#stepAll(() => ({ type: 'voting', allowed: true }));
        this.#tick();
      },
      onVoteRevoked: () => {
        this.#stepAll(() => ({ type: 'voting', allowed: false }));
        this.#stepAll(() => ({ type: 'named', self: NO_ID }));
        this.#dirty.clear();
        this.leader_transfers.giveUp();
        // What was proposed may still be chosen; here nobody will know.
        this.#waiters.rejectAll(refusalError('PROPOSE_TIMEOUT'));
      },
    });
  }

  #onDurable(group: number, append: number): void {
    if (group === NODE_GROUP) {
      this.#orDie(() => this.#bootstrap.durable(append));
      return;
    }
    this.#position.touch(group);
    // Also while the groups stand still: what was written before counts when they go on, and nobody says it again.
    this.#stepGroup(group, { type: 'durable', append });
  }

  #takesPart(group: number): boolean {
    return this.#bootstrap.participates && !this.#snapshots.isSuspended(group);
  }

  #votesIn(group: number): boolean {
    return this.#bootstrap.may_vote && !this.#snapshots.isSuspended(group);
  }

  /** Steps a group; while nobody knows whether this replica may vote, or while it waits for its state, it stands still. */
  #step(group: number, input: Input): void {
    if (this.#bootstrap.participates) this.#stepGroup(group, input);
  }

  #stepAll(inputOf: (group: number) => Input): void {
    for (let group = 0; group < this.groups; group += 1) this.#stepGroup(group, inputOf(group));
  }

  #stepGroup(group: number, input: Input): void {
    this.#orDie(() => {
      if (!this.#snapshots.takes(group, input)) this.#take(group, input);
    });
  }

  #take(group: number, input: Input): void {
    const core = this.#restored.at(group);
    const now_ms = this.#runtime.monotonic_ms();
    const effects = core.step(now_ms, input);
    this.#ticks.heed(group, core.quiet_until_ms, now_ms);
    for (const effect of effects) this.#perform(group, effect);
    this.leader_transfers.look(group, core);
    if (input.type === 'propose') this.#dirty.add(group);
    if (effects.length > 0 || input.type === 'propose') this.#schedule();
  }

  /** A group has its state: its core hears of that, and of what it missed. */
  #goOn(group: number, inputs: readonly Input[]): void {
    this.#position.touch(group);
    for (const input of inputs) this.#orDie(() => this.#take(group, input));
  }

  /** A step that fails half-way leaves core and log apart: from then on nothing may leave this replica. */
  #orDie(work: () => void): void {
    if (this.#closed) return;
    try {
      work();
    } catch (error) {
      this.#fail(error);
    }
  }

  #fail(error: unknown): void {
    if (this.#closed) return;
    void this.close();
    this.#options.onFailure(error instanceof Error ? error : new Error(String(error)));
  }

  /** Ends the turn once everything that is ready now was taken in. */
  #schedule(): void {
    if (this.#scheduled || this.#closed) return;
    this.#scheduled = true;
    this.#runtime.atEndOfTurn(() => this.#orDie(() => this.#endTurn()));
  }

  #endTurn(): void {
    for (const group of this.#dirty) {
      if (!this.#snapshots.isSuspended(group)) this.#take(group, { type: 'flush' });
    }
    this.#dirty.clear();
    this.#scheduled = false;
    // Values travel to the peers while they are written here.
    this.router.flush();
    this.#writer.flush();
  }

  #perform(group: number, effect: Effect): void {
    switch (effect.type) {
      case 'send':
        this.router.send(group, effect.to, effect.message);
        break;
      case 'append':
        this.#writer.add(
          group,
          effect.append,
          effect.writes.map((write) => recordOf(group, write)),
        );
        break;
      case 'apply':
        this.#apply(group, effect);
        break;
      case 'refuse':
        this.#waiters.refuse(effect.proposal, effect.reason);
        break;
      case 'serve_fetch':
        this.#fetches.serve(group, effect);
        break;
      case 'serve_snapshot':
        this.#offer(effect.to, group);
        break;
      case 'transfer_refused':
        this.leader_transfers.refused(group);
        break;
      case 'transferred':
      case 'gave_way':
      case 'differs':
        tell(this.#options.logger, group, effect);
        break;
      case 'members':
        if (effect.proposal !== null)
          this.#waiters.resolve(effect.proposal, { instance: effect.configuration.chosen_at, result: null });
        break;
      case 'removed':
        this.membership.onRemovedFrom(group);
        break;
    }
  }

  #apply(group: number, effect: Effect & { type: 'apply' }): void {
    const { instance, value, proposals } = effect;
    const commands = commandsIn(value);
    const results = this.#machine.apply(group, instance, commands);
    assert(results.length === commands.length, 'the state machine answers each command');
    this.#restored.checkpointer.applied(group, instance, value.length);
    if (commands.length > 0) this.#values.put(group, instance, value);
    if (proposals === null) return;
    assert(proposals.length === commands.length, 'each own command has its proposal');
    proposals.forEach((proposal, index) => {
      this.#waiters.resolve(proposal, { instance, result: results[index] });
    });
  }

  /** Sends outside of a step. */
  #answer(to: number, group: number, message: PeerMessage): void {
    this.router.send(group, to, message);
    this.#schedule();
  }

  /** A replica needs what the log no longer has: it gets the checkpoint. */
  #offer(to: number, group: number): void {
    if (!this.#snapshots.offer(to, group)) this.#answer(to, group, { type: 'learn', entries: [] });
  }

  #tick(late_ms = 0): void {
    this.#watchClock();
    if (late_ms >= STALL_MIN_MS) {
      for (let group = 0; group < this.groups; group += 1) this.#step(group, { type: 'stall', duration_ms: late_ms });
    }
    this.#orDie(() => this.#snapshots.tick());
    for (const group of this.#ticks.due(this.#runtime.monotonic_ms())) this.#step(group, { type: 'tick' });
    this.#orDie(() => this.membership.tick());
    this.#writer.flush();
  }

  /** A wall clock that runs away from the monotonic one means that the machine slept: no lease survives that. */
  #watchClock(): void {
    if (!this.#clocks.jumped()) return;
    for (let group = 0; group < this.groups; group += 1) this.#step(group, { type: 'clock_jump' });
  }

  #watch(): void {
    this.#orDie(() => this.membership.watch());
    const { may_vote, not_ready_reason: obstacle, initial_level } = this.#bootstrap;
    if (initial_level > 0) this.upgrade.initialize(initial_level).catch((error: unknown) => this.#fail(error));
    const masterless = this.#masters.look(this.#runtime.monotonic_ms(), (group) => {
      return may_vote && (this.#snapshots.isSuspended(group) || this.mastership(group).role !== 'unknown');
    });
    if (masterless.length > 0) this.#options.onNoMaster?.(masterless, this.router.connected_peers, obstacle);
  }
}
