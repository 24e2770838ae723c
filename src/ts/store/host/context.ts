import type { Logger } from '../../common/diagnostics/logger.js';
import { tryPromise } from '../../common/promises/try_promise.js';
import {
  FEATURE_LEVEL_MIN,
  type FeatureUse,
  hasFeature,
  type LeveledFeature,
  upgradeRequiredMessage,
  useOf,
} from '../../common/queue_api/feature_levels.js';
import type { Environment } from '../../common/time/environment.js';
import { PhxError } from '../../errors.js';
import { sizeOf } from '../../paxos/checkpoint/store.js';
import type { Applied, ReplicatedLog } from '../../paxos/replicated_log.js';
import type { ChangeRecord, Init, PartitionCommand, QueueTarget } from '../../protocol/messages.js';
import { checkArgument, QueueError } from '../../protocol/queues/errors.js';
import { RetCode } from '../../protocol/ret_code.js';
import { GroupClock } from '../../replica/group_clock.js';
import { checkMaster, proposalRefusal, type Refusal, refusal } from '../../replica/leadership/mastership.js';
import type { RpcClient } from '../../rpc/client/client.js';
import type { OwnStore } from '../../store_client/queues/connection/direct_calls.js';
import { Holders } from '../delivery/holders.js';
import { SendThrottle } from '../delivery/send_throttle.js';
import { UnconfirmedLeases } from '../delivery/subscriptions/unconfirmed_leases.js';
import { Timings } from '../delivery/timings.js';
import { Workers } from '../delivery/workers.js';
import type { Times } from '../queue/command.js';
import type { LeaseGroup } from '../queue/lease_group.js';
import type { StateLimits } from '../queue/limits.js';
import type { Partition } from '../queue/partition.js';
import type { Findings } from '../shared/findings.js';
import { groupOfQueue } from '../shared/paxos_group.js';
import type { ProposeGate } from '../shared/propose_gate.js';
import type { MemoryLimits } from '../shared/replica_resources.js';
import { withStoreTime } from '../shared/store_time.js';
import type { QueueView } from './config/queue_view.js';
import { MASTER_LIMITS, type MasterLimits } from './limits.js';
import { MemoryBudget } from './memory/memory_budget.js';
import { encodePartitionCommand, HALF_SPEED, slowestWallMs } from './partitions/command_format.js';
import type { PartitionResults } from './partitions/feature.js';
import type { GroupPartitions } from './partitions/state.js';
import { QueueLimits } from './queue_limits.js';
import type { StoreStateMachine } from './state/state_machine.js';
import { FullDiskGate } from './upkeep/full_disk.js';

/** The parts of a store that named queues use. The simulator supplies its own. */
export interface NamedQueuesOptions {
  readonly log: ReplicatedLog;
  readonly machine: StoreStateMachine;
  readonly view: () => QueueView;
  readonly environment: Environment;
  /** Calls other stores, and other replicas of this one. */
  readonly rpc: Pick<RpcClient, 'call'>;
  /** This replica as a set of functions, once it serves. */
  readonly ownStore?: () => OwnStore | undefined;
  readonly logger: Logger;
  readonly findings: Pick<Findings, 'add'>;
  readonly gate: ProposeGate;
  /** The maximum number and duration of concurrent watches. */
  readonly wait_limits: { readonly waits_max: number; readonly wait_max_ms: number };
  /**
   * A smaller amount of unneeded log is not worth carrying records forward or writing an extra checkpoint.
   * @default 8 MiB
   */
  readonly garbage_bytes_min?: number;
  /** @default MASTER_LIMITS */
  readonly limits?: MasterLimits;
  /**
   * Resolves to the least disk space that a replica of the store can spare, and updates `memoryLimits`.
   * @default no limit
   */
  readonly measureFreeDisk?: () => Promise<number>;
  /** Whether the disks of a Paxos group have space for new messages. */
  readonly hasSpace: (paxos_group: number) => boolean;
  /** Whether a follower of a Paxos group has a full disk, even if a majority has space. */
  readonly hasFullFollower?: (paxos_group: number) => boolean;
  /** Whether the disk of some replica is nearly full, so that most of the history should go. */
  readonly isNearlyFull?: () => boolean;
  /**
   * The smallest limits among the replicas of the store.
   * @default no limits
   */
  readonly memoryLimits?: () => MemoryLimits;
  /**
   * Whether a write of this size fits although it may never free space, as a lease or a nack.
   * @default always true
   */
  readonly admitWork?: (paxos_group: number, bytes: number) => boolean;
  /**
   * Reads a part of a Paxos value without verifying it, or resolves to null.
   * @default whole values are read
   */
  readonly readPart?: (
    paxos_group: number,
    instance: number,
    offset: number,
    bytes: number,
  ) => Promise<Uint8Array | null>;
  /**
   * Reads the first Paxos values of a range, up to a size, and resolves to them by instance.
   * @default each value is read by itself
   */
  readonly readValues?: (
    paxos_group: number,
    from: number,
    through: number,
    bytes_max: number,
  ) => Promise<ReadonlyMap<number, Uint8Array>>;
  /** Whether carrying this many bytes forward fits, if necessary in the reserve of a full disk. */
  readonly admitReserve: (paxos_group: number, bytes: number) => boolean;
  /** Whether a write of this size fits that a drain needs, as a lease. Without it, `admitReserve` decides. */
  readonly admitLease?: (paxos_group: number, bytes: number) => boolean;
  /** Makes the next checkpoint of a Paxos group free all of the log that is not needed. */
  readonly compact: (paxos_group: number) => void;
  /** Tries to transfer the leadership of a Paxos group whose log is damaged. */
  readonly transferLeadership: (paxos_group: number) => void;
  /** Receives unexpected errors, which are bugs. Must stop the process. */
  readonly onFatal: (error: unknown) => void;
}

/** Ends a request with one of the return codes that all store methods share, such as NOT_MASTER. */
export class RefusalError extends PhxError {
  readonly refusal: Refusal;

  constructor(refused: Refusal) {
    super('RPC_RESULT', `the request was refused with return code ${refused.code}`, { retryable: true });
    this.refusal = refused;
  }
}

/** The partition that a command is for, and the group if it concerns one. */
export type CommandTarget = Pick<QueueTarget, 'queue_uid' | 'queue_id'> & { readonly group_id?: number };

/** Gives the parts of the named queue service access to the replicated state, its clocks and its log. */
export class QueueContext {
  /** The wall clock of its `environment` is the store's time, and not the local one. */
  readonly options: NamedQueuesOptions;
  readonly limits: MasterLimits;
  readonly workers: Workers;
  readonly queue_limits: QueueLimits;
  readonly holders = new Holders();
  /** Has only the groups whose leases this replica has served. */
  readonly timings = new WeakMap<LeaseGroup, Timings>();
  readonly unconfirmed = new UnconfirmedLeases(this);
  readonly memory = new MemoryBudget(this);
  readonly full_disk = new FullDiskGate(this);
  readonly throttle = new SendThrottle();
  /** Set when the store stops, to end the background work. */
  is_stopped = false;
  /** A random number that tells this process from the replica's earlier ones. */
  readonly process_id: number;
  readonly #clocks = new Map<number, GroupClock>();

  constructor(options: NamedQueuesOptions) {
    this.options = { ...options, environment: withStoreTime(options.environment, options) };
    this.limits = options.limits ?? MASTER_LIMITS;
    this.queue_limits = new QueueLimits(this);
    this.workers = new Workers(options.environment);
    this.process_id = options.environment.random() % 2 ** 32;
    for (let paxos_group = 0; paxos_group < options.log.groups; paxos_group += 1) this.resetClock(paxos_group);
  }

  /** The current partitions of a Paxos group. Fetch them again after an `await`: a checkpoint may replace them. */
  state(paxos_group: number): GroupPartitions {
    return this.options.machine.features(paxos_group).partitions;
  }

  /** The limits on the state of a Paxos group at its current feature level. */
  stateLimits(paxos_group: number): StateLimits {
    return this.state(paxos_group).limitsAt(this.options.log.featureLevel(paxos_group));
  }

  /** Whether the state of a Paxos group may grow by more than a drain needs. */
  hasStateSpace(paxos_group: number): boolean {
    return this.state(paxos_group).hasSpaceAt(this.options.log.featureLevel(paxos_group));
  }

  /** The Paxos group of a partition. */
  paxosGroupOf({ queue_id }: Pick<QueueTarget, 'queue_id'>): number {
    return groupOfQueue(queue_id, this.options.log.groups);
  }

  /** The current state of a partition, or undefined if it does not exist. */
  find(target: CommandTarget): Partition | undefined {
    return this.state(this.paxosGroupOf(target)).find(target.queue_uid, target.queue_id);
  }

  /** The error with which a move or a restore keeps a partition from serving here, or null. */
  refusalOf(target: CommandTarget): QueueError | null {
    return this.state(this.paxosGroupOf(target)).placements.refusalOf(target);
  }

  /** Whether a Paxos group is held after a restore. */
  hasRestoreHold(paxos_group: number): boolean {
    return this.options.machine.features(paxos_group).last_restore.hold !== null;
  }

  /** Whether this replica serves the partitions of a Paxos group. */
  leads(paxos_group: number): boolean {
    const is_master = !this.is_stopped && this.options.log.mastership(paxos_group).role === 'master';
    return is_master && !this.needsConversion(paxos_group);
  }

  /** Whether the partitions of a Paxos group have yet to be converted to its feature level (upkeep/converter.ts). */
  needsConversion(paxos_group: number): boolean {
    return this.state(paxos_group).needsConversion(this.options.log.featureLevel(paxos_group));
  }

  /** Whether a Paxos group has a feature. A level never falls, so a yes stays true. */
  hasFeature(paxos_group: number, feature: LeveledFeature): boolean {
    return hasFeature(this.options.log.featureLevel(paxos_group), feature);
  }

  /** Throws `upgrade_required` unless a Paxos group has a feature. Only its master knows that for certain. */
  checkFeature(paxos_group: number, use: LeveledFeature | FeatureUse): void {
    const { feature } = useOf(use);
    if (this.hasFeature(paxos_group, feature)) return;
    const { log, view } = this.options;
    // A new cluster raises its level by itself, shortly after its first election.
    if (hasFeature(log.initial_level ?? 0, feature)) throw new RefusalError(refusal(RetCode.NO_MASTER));
    const found = { store_id: view().store_id, level: log.featureLevel(paxos_group) };
    throw new QueueError('upgrade_required', upgradeRequiredMessage(useOf(use), found));
  }

  /** The measurements of a group whose leases this replica serves. */
  timingsOf({ queue_uid }: CommandTarget, group: LeaseGroup): Timings {
    let timings = this.timings.get(group);
    if (timings === undefined) {
      timings = new Timings(group, this.memory.accounts.durationsOf(queue_uid, group.entry.group_id));
      this.timings.set(group, timings);
    }
    return timings;
  }

  /** Restarts the clock of a Paxos group from its replicated time. */
  resetClock(paxos_group: number): void {
    const clock = new GroupClock(() => this.options.environment.monotonic_ms(), this.process_id);
    clock.restored(this.state(paxos_group).clock_ms);
    this.#clocks.set(paxos_group, clock);
  }

  /** Keeps the clock of a Paxos group in step with the process that proposed a command. */
  commandApplied(paxos_group: number, stamped_by: number): void {
    this.#clocks.get(paxos_group)?.applied(this.state(paxos_group).clock_ms, stamped_by);
  }

  /**
   * The current times of a Paxos group. Only a reset sets its wall time back: while the agreed time is behind it, it advances
   * at half speed, so that delays still end and the agreed time catches up.
   */
  now(paxos_group: number): Times {
    return this.#nowIn(paxos_group, this.state(paxos_group));
  }

  #nowIn(paxos_group: number, state: Times): Times {
    const clock_ms = Math.max(this.#clocks.get(paxos_group)?.now_ms() ?? 0, state.clock_ms);
    const { log, environment, machine } = this.options;
    const restore_hold = machine.features(paxos_group).last_restore.hold;
    const agreed_ms = log.clock?.now_ms();
    // Without an agreed time, each Paxos group continues from its own, because another one's may be ahead.
    if (agreed_ms === null && state.wall_ms > 1)
      return { clock_ms, wall_ms: state.wall_ms + clock_ms - state.clock_ms, restore_hold };
    const wall_ms_min = slowestWallMs(state, clock_ms);
    return { clock_ms, wall_ms: Math.floor(Math.max(agreed_ms ?? environment.wall_ms(), wall_ms_min)), restore_hold };
  }

  /** A command with a time that is ahead could follow a reset of the time in the log, and undo it. */
  #timesToStamp(paxos_group: number): Times {
    const state = this.state(paxos_group);
    const now = this.#nowIn(paxos_group, state);
    const is_slowed = now.wall_ms === slowestWallMs(state, now.clock_ms);
    return is_slowed ? { clock_ms: now.clock_ms, wall_ms: HALF_SPEED } : now;
  }

  /** Checks that a request is addressed to this store. Throws QueueError. */
  checkTarget(target: QueueTarget | undefined): QueueTarget {
    checkArgument(target !== undefined && target.queue_id >= 0, 'the request needs a target');
    const { topic_id, store_id } = this.options.view();
    if (store_id === null) throw new RefusalError(refusal(RetCode.RANGE_ADDR));
    if (target.topic_id === topic_id && target.store_id === store_id) return target;
    const problem =
      target.topic_id === topic_id
        ? `this is store ${store_id}, not ${target.store_id}`
        : `this store serves topic ${topic_id}, not ${target.topic_id}`;
    throw new QueueError('wrong_store', `${problem}: compare the configuration of client and store`);
  }

  /** Throws RefusalError unless this replica is the master of a Paxos group. */
  checkMaster(paxos_group: number): void {
    const refused = checkMaster(this.options.view(), this.options.log, paxos_group);
    if (refused !== null) throw new RefusalError(refused);
    // The replicated time is as old as the last command, so a delay that began at it would end early.
    if (this.options.log.clock?.is_starting) throw new RefusalError(refusal(RetCode.NO_MASTER));
    if (this.needsConversion(paxos_group)) throw new RefusalError(refusal(RetCode.NO_MASTER));
  }

  /** Returns the partition that a request is for. Throws unless this replica is its master. */
  partition(target: QueueTarget): Partition {
    const paxos_group = this.paxosGroupOf(target);
    this.checkMaster(paxos_group);
    const state = this.state(paxos_group);
    state.checkCluster(target.cluster_id);
    return state.get(target.queue_uid, target.queue_id);
  }

  /**
   * Replicates an operation on a partition, and resolves to its result. Rejects with QueueError or RefusalError.
   * `change` is the record of an operation whose `fields` cannot hold one. `ReplicatedLog.propose` explains `may_wait`.
   */
  apply<Operation extends keyof PartitionResults>(
    target: CommandTarget,
    operation: Operation,
    fields: Init<PartitionCommand[Operation]>,
    change?: ChangeRecord,
    may_wait = false,
  ): Promise<PartitionResults[Operation]> {
    const applying = tryPromise(() => this.#apply(target, operation, fields, change, may_wait));
    return applying as Promise<PartitionResults[Operation]>;
  }

  #apply<Operation extends keyof PartitionResults>(
    target: CommandTarget,
    operation: Operation,
    fields: Init<PartitionCommand[Operation]>,
    change: ChangeRecord | undefined,
    may_wait: boolean,
  ): Promise<unknown> {
    const { queue_uid, queue_id, group_id } = target;
    const paxos_group = this.paxosGroupOf(target);
    // Below that level, the log refuses the command.
    const level = Math.max(this.options.log.featureLevel(paxos_group), FEATURE_LEVEL_MIN);
    const stamp = { stamped_by: this.process_id, level, ...this.#timesToStamp(paxos_group) };
    if (operation === 'tick' || operation === 'lease') this.unconfirmed.releaseDue(paxos_group, stamp.clock_ms);
    const content = this.memory.limitLease({ queue_uid, queue_id, group_id, change, [operation]: fields });
    this.memory.checkCommand(content);
    const command = encodePartitionCommand(stamp, content);
    if (this.options.hasSpace(paxos_group))
      return this.#propose(paxos_group, command, ({ result }) => unlessError(result), may_wait);
    return this.full_disk
      .pass(operation, content, sizeOf(command), () => this.propose(paxos_group, command))
      .then(unlessError);
  }

  /** Replicates an encoded command of named queues, and resolves to its result. */
  propose(paxos_group: number, command: readonly Uint8Array[]): Promise<unknown> {
    return this.#propose(paxos_group, command, ({ result }) => result);
  }

  #propose(
    paxos_group: number,
    command: readonly Uint8Array[],
    read: (applied: Applied) => unknown,
    may_wait = false,
  ): Promise<unknown> {
    const proposing = this.options.log.propose(paxos_group, command, FEATURE_LEVEL_MIN, may_wait);
    return proposing.then(read, (error: unknown) => Promise.reject(this.#refusalFor(paxos_group, error)));
  }

  /** The error with which a request fails if the log has not applied its command. */
  #refusalFor(paxos_group: number, error: unknown): unknown {
    const { log, view } = this.options;
    if (!(error instanceof PhxError)) return error;
    // The leader is about to raise the Paxos group.
    if (error.code === 'UNSUPPORTED') return new RefusalError(refusal(RetCode.NO_MASTER));
    return new RefusalError(proposalRefusal(error, () => checkMaster(view(), log, paxos_group)));
  }
}

function unlessError(result: unknown): unknown {
  if (result instanceof QueueError) throw result;
  return result;
}

/** The target of a command for a partition. */
export function targetOf({ queue, queue_id }: Partition, group_id = 0): Required<CommandTarget> {
  return { queue_uid: queue.queue_uid, queue_id, group_id };
}
