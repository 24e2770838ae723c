/**
 * This folder moves partitions between stores (docs/internals/stores.md#moving-partitions). This file has the RPC
 * methods. The catalog's master runs driver.ts, and the master of a move's source runs upload.ts.
 */

import { PARTITION_FORMATS } from '../../../../common/queue_api/feature_levels.js';
import type {
  CancelMoveRequest,
  CancelMoveResponse,
  CopyRequest,
  CopyStatus,
  Init,
  LocateRequest,
  LocateResponse,
  Move,
  MoveReport,
  MovesResponse,
  Placement,
  QueueEntry,
  QueueTarget,
  StartMovesRequest,
} from '../../../../protocol/messages.js';
import { checkArgument, checkInteger, QueueError } from '../../../../protocol/queues/errors.js';
import { FIRST_PARTITION_NUMBER } from '../../../../protocol/queues/limits.js';
import { EntryState } from '../../../../protocol/queues/methods.js';
import {
  destinationOf,
  isSameAddress,
  MOVE_BYTES_PER_S,
  placementAt,
  placementOf,
  sourceOf,
  withPlacement,
} from '../../../../protocol/queues/placement.js';
import type { QueueConnection } from '../../../../store_client/queues/connection/connection.js';
import { admit } from '../../../host/changes/change_admission.js';
import type { QueueContext } from '../../../host/context.js';
import type { Handlers } from '../../../host/handlers.js';
import type { RecordReader } from '../../../host/record_reader.js';
import type { Partition } from '../../../queue/partition.js';
import { type CatalogMaster, requireQueue } from '../../catalog/master/catalog_master.js';
import type { Directory } from '../../catalog/master/directory.js';
import type { StoreWeight } from '../../catalog/master/placement.js';
import type { Reconciler } from '../../catalog/master/reconciler.js';
import { CATALOG_GROUP } from '../../catalog/state/feature.js';
import { type Catalog, installedEntry } from '../../catalog/state/state.js';
import { outOfStep } from '../state/arrival.js';
import { cancelMany, cancelOne } from './cancel.js';
import { type CopyAddress, callCopy, checkCopy, checkRoom, isRemovedStore, moveStep, STEP_OPTIONS } from './copies.js';
import { MoveDriver } from './driver.js';
import { isMeantBy, planMoves, withNewRate } from './plan.js';
import { CopyResolver } from './resolver.js';
import { sizeOfEmptyPartition } from './room.js';
import { Upload } from './upload.js';

/** The most unfinished moves of a cluster. */
export const MOVES_MAX = 1_000;
const SWITCH_PAUSE_MS_MAX = 60_000;
/** The most partitions that are measured at once. */
const MEASURES_MAX = 32;

/** New moves, and the number of further ones that the limit has left out. */
interface Plan {
  readonly moves: Move[];
  readonly left_out: number;
}

/** The methods of moves. */
export type MoveMethod =
  | 'StartMoves'
  | 'CancelMove'
  | 'CancelMoves'
  | 'ListMoves'
  | 'ConfirmStores'
  | 'LocatePartition'
  | 'MoveStep'
  | 'CopyPartition';

/** The part of one replica in moving partitions. */
export class MoveService {
  readonly driver: MoveDriver;
  readonly resolver: CopyResolver;
  readonly handlers: Pick<Handlers, MoveMethod> = {
    StartMoves: (_target, request) => this.#start(request),
    CancelMove: (_target, request) => this.#cancel(request, cancelOne).then(() => ({})),
    CancelMoves: (_target, request) => this.#cancel(request, cancelMany),
    ListMoves: (_target, { hold_ms }) => {
      checkInteger('hold_ms', hold_ms, 0, SWITCH_PAUSE_MS_MAX);
      const { switch_count } = this.#master.directory().catalog.moves;
      this.driver.pauseSwitches(hold_ms);
      return { moves: this.driver.reports(), switch_count };
    },
    ConfirmStores: () => this.#reconciler.confirm().then(() => ({})),
    LocatePartition: ({ queue_uid }, request) => this.#locate(queue_uid, request),
    MoveStep: (target, request) => {
      const thawed = request.command?.step === 'thaw' ? this.#context.find(target) : undefined;
      if (thawed !== undefined) this.#uploads.delete(thawed);
      return moveStep(this.#context, target, request);
    },
    CopyPartition: (target, request) => this.#copy(target, request),
  };
  readonly #context: QueueContext;
  readonly #connection: QueueConnection;
  readonly #master: CatalogMaster;
  readonly #reconciler: Reconciler;
  readonly #reader: RecordReader;
  readonly #uploads = new WeakMap<Partition, Upload>();

  constructor(
    context: QueueContext,
    connection: QueueConnection,
    master: CatalogMaster,
    reconciler: Reconciler,
    reader: RecordReader,
  ) {
    this.#context = context;
    this.#connection = connection;
    this.#master = master;
    this.#reconciler = reconciler;
    this.#reader = reader;
    this.driver = new MoveDriver(context, connection, master);
    this.resolver = new CopyResolver(context, connection);
  }

  async #start(request: StartMovesRequest): Promise<Init<MovesResponse>> {
    const { queue, drained_store, dry_run, change } = request;
    if (request.bytes_per_s !== 0) checkInteger('bytes_per_s', request.bytes_per_s, MOVE_BYTES_PER_S.min);
    const step = { stamp: change, name: `StartMoves ${queue} ${drained_store}` };
    this.#directory();
    if (dry_run) return this.#dryRun(request);
    const is_repeated = admit(this.#context, CATALOG_GROUP, step).earlier !== undefined;
    const started_empty: number[] = [];
    const failure = (error: unknown): unknown =>
      error instanceof QueueError && started_empty.length > 0
        ? new QueueError(
            error.reason,
            `the lost partitions (${started_empty}) have started empty, but ${error.message}`,
          )
        : error;
    // A refusal gets a record too, so that a late copy of the request starts nothing.
    const plan = is_repeated
      ? null
      : await this.#prepare(request, started_empty).catch((error: unknown) =>
          error instanceof QueueError && !error.retryable ? error : Promise.reject(failure(error)),
        );
    const notes = await this.#master.changeMoves(({ catalog }) => {
      try {
        if (plan instanceof QueueError) throw plan;
        const put = plan === null ? [] : [...withNewRate(catalog, request), ...this.#numbered(catalog, plan.moves)];
        return {
          moves: put.length === 0 ? undefined : { put },
          ...(started_empty.length > 0 && { notes: { started_empty } }),
        };
      } catch (error) {
        throw failure(error);
      }
    }, step);
    this.#directory();
    this.driver.sweep();
    return {
      moves: this.driver.reports().filter(({ move }) => move !== undefined && isMeantBy(request, move)),
      left_out: plan instanceof QueueError ? 0 : plan?.left_out,
      started_empty: notes.started_empty,
    };
  }

  /** Lists the unfinished moves whose rate the request would change, and the moves that it would start. */
  async #dryRun(request: StartMovesRequest): Promise<Init<MovesResponse>> {
    const started_empty = await this.#findLost(request);
    const { moves, left_out } = await this.#plan(request, started_empty);
    const changed = new Map(withNewRate(this.#directory().catalog, request).map((move) => [move.id, move]));
    const running = this.driver.reports().flatMap((report): MoveReport[] => {
      const move = changed.get(report.move?.id ?? 0);
      return move === undefined ? [] : [{ ...report, move }];
    });
    const planned = moves.map((move) => ({ move, phase: 'planned', total_bytes: move.size?.disk_bytes }));
    return { moves: [...running, ...planned], left_out, started_empty };
  }

  /** Starts the lost partitions empty if the request accepts that, adds them to `started_empty`, and plans the moves. */
  async #prepare(request: StartMovesRequest, started_empty: number[]): Promise<Plan> {
    const lost = await this.#findLost(request);
    // The loss cannot be undone, so a request that is going to be refused must fail before it.
    if (lost.length > 0) await this.#plan(request, lost);
    for (const index of lost) await this.#startEmpty(request, index, () => started_empty.push(index));
    return this.#plan(request, []);
  }

  /**
   * Plans and measures the moves of a request, and checks that their targets have room. They have no ids yet. The
   * partitions with the indexes `lost` count as empty.
   */
  async #plan(request: StartMovesRequest, lost: readonly number[]): Promise<Plan> {
    const { catalog } = this.#directory();
    const { cluster_id } = catalog;
    let first_number = nextNumber(catalog);
    let assumed: QueueEntry | undefined;
    for (const index of lost) {
      assumed ??= requireQueue(this.#directory(), request.queue, 0);
      const placement = this.#emptyPlacement(request, placementOf(assumed, index), first_number);
      if (placement.queue_id === first_number) first_number += 1;
      assumed = withPlacement(assumed, placement);
    }
    const planned = planMoves(this.#directory(), this.#stores(), request, assumed);
    const bytes_per_s = request.bytes_per_s || MOVE_BYTES_PER_S.usual;
    const moves = planned
      .slice(0, Math.max(0, MOVES_MAX - catalog.moves.by_id.size))
      .map(({ entry, index, to_store }, at): Move => {
        const { store_id: from_store, queue_id: from_number } = placementOf(entry, index);
        const route = { from_store, from_number, to_store, to_number: first_number + at };
        const size = lost.includes(index) ? sizeOfEmptyPartition(entry, index) : undefined;
        const start = { id: 0, epoch: 0, phase: 'copying', is_forced: false, size };
        return { queue: entry.name, queue_uid: entry.queue_uid, index, bytes_per_s, ...route, ...start };
      });
    checkNumbersLeft(catalog, first_number - nextNumber(catalog) + moves.length);
    const { levels } = this.#connection;
    // The source checks again before it sends the state, because its level may rise meanwhile.
    for (const move of new Map(moves.map((each) => [`${each.from_store} ${each.to_store}`, each])).values()) {
      for (const feature of PARTITION_FORMATS) {
        if (await levels.has(feature, STEP_OPTIONS, [sourceOf(move)]))
          await levels.check(feature, STEP_OPTIONS, [destinationOf(move)]);
      }
    }
    const measure = async (move: Move): Promise<void> => {
      if (lost.includes(move.index)) return;
      const { state, size } = await this.#statusOf({ cluster_id, ...move, ...sourceOf(move) });
      const partition = `partition ${move.index} of queue "${move.queue}"`;
      checkArgument(state !== 'absent', `the data of ${partition} is missing: restore it, or accept its loss`);
      if (state !== 'serving') throw new QueueError('unavailable', `${partition} is ${state}`);
      move.size = size;
    };
    for (let at = 0; at < moves.length; at += MEASURES_MAX)
      await Promise.all(moves.slice(at, at + MEASURES_MAX).map(measure));
    const all = [...catalog.moves.by_id.values(), ...moves].filter(({ phase }) => phase === 'copying');
    for (const [store_id, move] of new Map(moves.map((each) => [each.to_store, each]))) {
      const sizes = all.filter(({ to_store }) => to_store === store_id).map(({ size }) => size);
      await checkRoom(this.#connection, { cluster_id, ...move, ...destinationOf(move) }, sizes);
    }
    return { moves, left_out: planned.length - moves.length };
  }

  /** Gives planned moves their ids and partition numbers. Throws QueueError if another change has overtaken the plan. */
  #numbered(catalog: Catalog, moves: readonly Move[]): Move[] {
    const first_number = nextNumber(catalog);
    const stores = this.#stores();
    checkNumbersLeft(catalog, moves.length);
    return moves.map((move, at) => {
      const entry = catalog.get(move.queue);
      const is_in_place =
        entry?.queue_uid === move.queue_uid && isSameAddress(placementOf(entry, move.index), sourceOf(move));
      const is_free =
        catalog.moves.of(move.queue_uid, move.index) === undefined && catalog.moves.by_id.size + at < MOVES_MAX;
      if (!is_in_place || !is_free || !stores.some(({ store_id }) => store_id === move.to_store)) {
        throw new QueueError('queue_in_use', `queue "${move.queue}" or a store changed during the planning: try again`);
      }
      const id = catalog.version + 1 + at;
      return { ...move, id, epoch: id, to_number: first_number + at };
    });
  }

  async #statusOf(copy: CopyAddress): Promise<Pick<CopyStatus, 'state' | 'size'>> {
    if (isRemovedStore(this.#context, copy.store_id)) return { state: 'absent', size: undefined };
    return callCopy(this.#connection, copy);
  }

  /** The indexes of the partitions whose data is missing, if the request accepts their loss. */
  async #findLost({ queue: name, accept_loss }: StartMovesRequest): Promise<number[]> {
    if (!accept_loss) return [];
    const directory = this.#directory();
    const entry = requireQueue(directory, name, 0);
    const { queue_uid, cluster_id } = entry;
    const lost: number[] = [];
    for (const index of entry.partitions.keys()) {
      // The target of a move may still have the data.
      if (directory.catalog.moves.of(queue_uid, index) !== undefined) continue;
      const { state } = await this.#statusOf({ ...placementOf(entry, index), queue_uid, cluster_id });
      if (state === 'absent') lost.push(index);
    }
    return lost;
  }

  /** Where a lost partition starts empty: in its place, or if its store was removed, in the request's first store. */
  #emptyPlacement({ stores: [store_id = 0] }: StartMovesRequest, lost: Placement, unused_number: number): Placement {
    const address = isRemovedStore(this.#context, lost.store_id) ? { store_id, queue_id: unused_number } : lost;
    return { ...lost, ...address, starts_empty: true };
  }

  /** Calls `onRecorded` once the loss is final, because the installation that follows may fail. */
  async #startEmpty(request: StartMovesRequest, index: number, onRecorded: () => void): Promise<void> {
    const name = request.queue;
    const entry = requireQueue(this.#directory(), name, 0);
    const { queue_uid, cluster_id } = entry;
    const placement = placementOf(entry, index);
    // The catalog may have found a surviving copy during the planning.
    if ((await this.#statusOf({ ...placement, queue_uid, cluster_id })).state !== 'absent') return;
    await this.#replace(
      name,
      queue_uid,
      this.#emptyPlacement(request, placement, nextNumber(this.#directory().catalog)),
    );
    if (!placementOf(requireQueue(this.#directory(), name, queue_uid), index).starts_empty) return;
    onRecorded();
    this.#context.options.logger.warn({ queue: name, partition: index }, 'starting a lost partition empty');
    await this.#master.change(name, (directory) => ({
      ...requireQueue(directory, name, queue_uid),
      state: EntryState.UPDATING,
    }));
  }

  /** Gives a partition that is not moving a new placement and epoch, if it still has the epoch of `placement`. */
  async #replace(name: string, queue_uid: number, placement: Placement): Promise<void> {
    await this.#master.changeMoves((directory) => {
      const entry = requireQueue(directory, name, queue_uid);
      const { moves, version } = directory.catalog;
      if (placementOf(entry, placement.index).epoch !== placement.epoch || moves.of(queue_uid, placement.index))
        return null;
      const queue = { ...withPlacement(entry, { ...placement, epoch: version + 1 }), state: EntryState.UPDATING };
      return { queue, moves: { switches: true } };
    });
  }

  async #cancel(request: CancelMoveRequest, cancel: typeof cancelOne): Promise<Init<CancelMoveResponse>> {
    const { id, ids, change } = request;
    checkInteger('the number of ids', ids.length, 0, MOVES_MAX);
    this.#directory();
    const step = { stamp: change, name: `CancelMove ${id}` };
    const { cancelled, switched } = await this.#master.changeMoves(
      ({ catalog }) => cancel(catalog.moves, request),
      step,
    );
    this.driver.sweep();
    return { cancelled, switched };
  }

  async #locate(queue_uid: number, { queue, index, survivor }: LocateRequest): Promise<Init<LocateResponse>> {
    const { catalog } = this.#directory();
    const named = catalog.get(queue);
    // After a restore, the catalog may list a queue under another name.
    const entry =
      named?.queue_uid === queue_uid ? named : catalog.entries().find((each) => each.queue_uid === queue_uid);
    const move = catalog.moves.of(queue_uid, index);
    const is_moving = move !== undefined;
    // The caller has a frozen or an arriving copy, so an earlier master may have begun this move out of turn.
    if (is_moving) this.driver.resume(move);
    // The caller deletes the frozen copy of a queue that is not listed.
    if (entry === undefined && (catalog.cluster_id === 0 || !this.#reconciler.is_done))
      throw new QueueError('unavailable', `the restored catalog does not list queue "${queue}" yet`);
    if (entry === undefined || entry.state === EntryState.DELETING) return { is_moving };
    checkInteger('index', index, 0, entry.partitions.length - 1);
    const current = catalog.moves.restored_versions.has(queue_uid) ? undefined : installedEntry(entry);
    if (survivor === undefined) return { is_moving, placement: placementOf(entry, index), queue: current };
    // A partition that has never moved is not lost: an install creates it.
    checkInteger('epoch', survivor.epoch, 1);
    await this.#replace(entry.name, queue_uid, placementAt(survivor, index, survivor.epoch));
    return { is_moving: true };
  }

  async #copy(target: QueueTarget, { move, may_freeze }: CopyRequest): Promise<CopyStatus> {
    checkCopy(this.#context, target);
    checkArgument(
      move?.queue_uid === target.queue_uid && move.from_number === target.queue_id,
      'the move must match the target',
    );
    checkInteger('epoch', move.epoch, 1);
    checkInteger('bytes_per_s', move.bytes_per_s, MOVE_BYTES_PER_S.min);
    const partition = this.#context.find(target);
    let upload = partition && this.#uploads.get(partition);
    if (partition === undefined || move.epoch < (upload?.move.epoch ?? 0)) throw outOfStep();
    if (upload?.move.epoch !== move.epoch)
      upload = new Upload(this.#context, this.#connection, this.#reader, target, move);
    this.#uploads.set(partition, upload);
    let status: CopyStatus | undefined;
    try {
      status = await upload.advance(may_freeze, move.bytes_per_s);
      return status;
    } finally {
      if (status?.state !== 'arriving' && this.#uploads.get(partition) === upload) this.#uploads.delete(partition);
    }
  }

  /** The catalog. Throws unless this replica is its master, and it knows the newest placements. */
  #directory(): Directory {
    const directory = this.#master.directory();
    if (!directory.catalog.moves.is_restored) return directory;
    throw new QueueError('unavailable', 'the catalog was restored, and has not heard from every store yet');
  }

  #stores(): readonly StoreWeight[] {
    const { machine, view } = this.#context.options;
    const { version, stores } = machine.features(CATALOG_GROUP).store_list.list;
    if (version === 0) return view().stores;
    return stores.flatMap(({ id, state, weight }) => (state === 'active' ? { store_id: id, scale: weight } : []));
  }
}

function checkNumbersLeft(catalog: Catalog, count: number): void {
  if (count > 0 && nextNumber(catalog) + count >= 2 ** 31)
    throw new QueueError('too_many_partitions', 'no partition number is left');
}

/** A partition number that no store has used, so that each placement has an address of its own. */
function nextNumber({ last_partitions }: Catalog): number {
  return Math.max(FIRST_PARTITION_NUMBER, ...last_partitions.values()) + 1;
}
