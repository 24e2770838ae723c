/** Reads and changes the copies of partitions: those of this store directly, and those of other stores by RPC. */
import { TIME_DIFFERENCE_MS_MAX } from '../../../../common/time/clock_limits.js';
import { formatRoughly } from '../../../../common/time/duration.js';
import { errorMessage } from '../../../../errors.js';
import type {
  CompletedPlacement,
  CopyStatus,
  Init,
  InstallRequest,
  Move,
  MoveCommand,
  MoveStepRequest,
  PartitionAddress,
  QueueTarget,
} from '../../../../protocol/messages.js';
import { checkArgument, checkInteger, hasReason, QueueError } from '../../../../protocol/queues/errors.js';
import { FIRST_PARTITION_NUMBER } from '../../../../protocol/queues/limits.js';
import { isSameAddress, placementAt } from '../../../../protocol/queues/placement.js';
import type { QueueConnection } from '../../../../store_client/queues/connection/connection.js';
import type { QueueContext } from '../../../host/context.js';
import type { GroupPartitions } from '../../../host/partitions/state.js';
import type { MoveStep } from '../state/apply.js';
import type { CopyId } from '../state/placements.js';
import { checkFit, roomOf, sizeOfPartition } from './room.js';

/** Keeps a failed call short, because the work starts again anyway. */
export const STEP_OPTIONS = { timeout_ms: 5_000 };
/** The steps that another store may ask for. */
const REMOTE_STEPS = ['thaw', 'drop', 'open', 'records', 'state', 'complete', 'activate', 'discard', 'suspend'];

/** A copy of a partition in any store. */
export type CopyAddress = PartitionAddress & Pick<QueueTarget, 'queue_uid' | 'cluster_id'>;

/** The failure of a call for a copy whose store has not answered. */
export class SilentStoreError extends QueueError {
  readonly store_id: number;

  constructor(store_id: number, cause: unknown) {
    super('unavailable', `store ${store_id} is unavailable: ${errorMessage(cause)}`);
    this.store_id = store_id;
  }
}

/** Asks the master of a copy for its status, after it has applied the step, if one is given. */
export function callCopy(connection: QueueConnection, copy: CopyAddress, command?: MoveStep): Promise<CopyStatus> {
  return connection.callAddress('MoveStep', copy, { command }, STEP_OPTIONS).catch((error: unknown) => {
    if (!hasReason(error, 'unavailable')) throw error;
    throw new SilentStoreError(copy.store_id, error);
  });
}

/** Rejects with `no_room` unless the store of `target` can take partitions of these sizes. */
export async function checkRoom(
  connection: QueueConnection,
  target: CopyAddress,
  sizes: readonly Move['size'][],
): Promise<void> {
  const { room } = await connection.callAddress('MoveStep', target, { wants_room: true }, STEP_OPTIONS);
  checkFit(target.store_id, sizes, room);
}

/**
 * Throws unless the Paxos groups of a move's two copies have about the same time. The target would otherwise expire the
 * partition's messages early, or adopt the later time and expire its own.
 */
export function checkTimes({ from_store, to_store }: Move, source: CopyStatus, target: CopyStatus): void {
  const ahead_ms = source.time_ms - target.time_ms;
  if (Math.abs(ahead_ms) <= TIME_DIFFERENCE_MS_MAX) return;
  const [later, earlier] = ahead_ms > 0 ? [from_store, to_store] : [to_store, from_store];
  const problem = `the time of store ${later} is ${formatRoughly(Math.abs(ahead_ms))} ahead of that of store ${earlier}`;
  const remedy = 'correct the wrong clocks, and then run "phxqueue cluster reset-time"';
  throw new QueueError('unavailable', `the move waits, because ${problem}: ${remedy}`);
}

/** Whether a store has been removed from the cluster. */
export function isRemovedStore({ options }: QueueContext, store_id: number): boolean {
  return options.view().removed_stores?.includes(store_id) === true;
}

/** Throws unless this replica may act on a copy. */
export function checkCopy(context: QueueContext, target: QueueTarget): void {
  const paxos_group = context.paxosGroupOf(target);
  context.checkMaster(paxos_group);
  context.state(paxos_group).checkCluster(target.cluster_id);
}

/** Handles a MoveStep request. */
export async function moveStep(
  context: QueueContext,
  target: QueueTarget,
  { command, wants_room }: MoveStepRequest,
): Promise<Init<CopyStatus>> {
  const room = wants_room ? await roomOf(context, context.paxosGroupOf(target)) : undefined;
  checkCopy(context, target);
  if (command !== undefined) {
    checkStep(target, command);
    await context.apply(target, 'move', command);
  }
  const time_ms = context.now(context.paxosGroupOf(target)).wall_ms;
  return { room, time_ms, ...statusOfCopy(context, target) };
}

/** Applies an install. A partition that has moved is never created by it, unless an operator has accepted the loss. */
export async function installPlaced(
  context: QueueContext,
  target: QueueTarget,
  { config, placement }: InstallRequest,
): Promise<void> {
  // The request has followed a redirect, so its placement says nothing about this copy.
  if (placement !== undefined && !isSameAddress(placement, target)) context.partition(target);
  else if (placement?.epoch && context.find(target) === undefined) {
    const { epoch, starts_empty } = placement;
    checkInteger('epoch', epoch, 1);
    checkCopy(context, target);
    await context.apply(target, 'move', { step: 'create', epoch, config: starts_empty ? config : undefined });
    if (context.find(target) === undefined) return;
  }
  await context.apply(target, 'install', config);
}

/** The status of a copy in this store. */
export function statusOfCopy(context: QueueContext, id: CopyId): Init<CopyStatus> {
  const state = context.state(context.paxosGroupOf(id));
  const partition = context.find(id);
  const placement = state.placements.find(id);
  const arrival = state.placements.arrival(id);
  if (arrival !== undefined) {
    const { count, record_bytes, last } = arrival.records;
    const progress = {
      records: count,
      copied_bytes: record_bytes,
      last_instance: last.instance,
      last_offset: last.offset,
    };
    return { state: arrival.complete === null ? 'arriving' : 'complete', epoch: arrival.move.epoch, ...progress };
  }
  if (state.isClosed(id.queue_uid)) return { state: 'deleted' };
  if (partition === undefined) return { state: placement?.moved_to === undefined ? 'absent' : 'moved' };
  const epoch = placement?.frozen_for ?? 0;
  const size = sizeOfPartition(partition);
  if (placement?.is_unconfirmed) return { state: 'unconfirmed', epoch, size };
  return { state: epoch === 0 ? 'serving' : 'frozen', epoch, size };
}

/** The placements that a Paxos group knows to have been completed: its own moved partitions, and its markers. */
export function completedPlacements(state: GroupPartitions, store_id: number): CompletedPlacement[] {
  return [...state.placements.values()].flatMap(({ queue_uid, queue_id, epoch, moved_to }) => {
    const own = epoch === 0 ? undefined : state.find(queue_uid, queue_id);
    const placement = moved_to ?? (own && placementAt({ store_id, queue_id }, own.index, epoch));
    return placement === undefined ? [] : { queue_uid, placement };
  });
}

function checkStep(
  target: QueueTarget,
  { step, epoch, move, moved_to, records, instances, offsets, config }: MoveCommand,
): void {
  checkArgument(REMOTE_STEPS.includes(step) || (step === 'create' && config === undefined), 'the step is unknown');
  for (const each of [epoch, moved_to?.epoch, move?.epoch, move?.id, move?.bytes_per_s])
    checkInteger('each number of a move', each ?? 0, 0);
  if (step === 'open') {
    const is_for_target = move?.queue_uid === target.queue_uid && move.to_number === target.queue_id;
    checkArgument(is_for_target && target.queue_id >= FIRST_PARTITION_NUMBER, 'the move must match the target');
  }
  if (step !== 'records') return;
  const has_places = instances.length === records.length && offsets.length === records.length;
  checkArgument(records.length > 0 && has_places, 'the step needs records, and a place for each');
  for (const instance of instances) checkInteger('each instance', instance, 1);
}
