/** Drives the recorded moves on the catalog's master. Every step may be repeated, so the next master continues them. */

import { errorMessage } from '../../../../errors.js';
import type { CopyStatus, Move, MoveReport, QueueEntry } from '../../../../protocol/messages.js';
import { hasReason, QueueError } from '../../../../protocol/queues/errors.js';
import { EntryState } from '../../../../protocol/queues/methods.js';
import {
  destinationOf,
  isSameAddress,
  placementOf,
  sourceOf,
  withPlacement,
} from '../../../../protocol/queues/placement.js';
import type { QueueConnection } from '../../../../store_client/queues/connection/connection.js';
import type { QueueContext } from '../../../host/context.js';
import { BackgroundTasks } from '../../../host/upkeep/background.js';
import type { CatalogMaster, MovesDecision } from '../../catalog/master/catalog_master.js';
import { CATALOG_GROUP } from '../../catalog/state/feature.js';
import type { Catalog } from '../../catalog/state/state.js';
import type { MoveStep } from '../state/apply.js';
import {
  type CopyAddress,
  callCopy,
  checkRoom,
  checkTimes,
  isRemovedStore,
  SilentStoreError,
  STEP_OPTIONS,
} from './copies.js';
import { type BegunMove, nextMoves } from './turns.js';

/** If a move keeps failing for this long while its partition is frozen, the partition serves again. */
const FROZEN_STALL_MS = 4_000;
/** The partition then serves for this long, or a target that fails only after each freeze would keep it frozen. */
const THAWED_MS = 30_000;
/** A move is stuck if its last step has failed, and it has not advanced for this long. */
const STUCK_MS = 5_000;
/** The interval of `sweep` while there are moves. */
const SWEEP_MS = 100;
/** A target does not answer while it decodes a state. A slow machine manages this much of it in a millisecond. */
const DECODED_BYTES_PER_MS = 10_000;

/** What only this master knows about a move that has had its turn. */
interface Progress {
  copied_bytes: number;
  total_bytes: number;
  is_frozen: boolean;
  problem: string;
  /** The store that did not answer the last step, or 0. */
  silent_store: number;
  /** By the local monotonic clock: when the move last advanced. */
  advanced_ms: number;
  /** By the same clock: no freeze may start before this time. */
  thawed_until_ms: number;
}

/** Runs the moves in the order of their ids, as turns.ts allows. A move that has begun never loses its turn. */
export class MoveDriver {
  readonly #context: QueueContext;
  readonly #connection: QueueConnection;
  readonly #master: CatalogMaster;
  readonly #tasks: BackgroundTasks;
  readonly #progress = new Map<number, Progress>();
  #paused_until_ms = 0;
  #has_sweep_timer = false;

  constructor(context: QueueContext, connection: QueueConnection, master: CatalogMaster) {
    this.#context = context;
    this.#connection = connection;
    this.#master = master;
    this.#tasks = new BackgroundTasks(context, 'cannot continue the move of a partition; will retry');
  }

  /** The longest time for which a move has had its turn without advancing. */
  get stalled_ms(): number {
    return Math.max(0, ...Array.from(this.#progress.values(), ({ advanced_ms }) => this.#now() - advanced_ms));
  }

  /** How long the move of a partition has not advanced. Infinite if the partition has no move that could help it. */
  stalledMsOf(queue_uid: number, index: number): number {
    const move = this.#catalog.moves.of(queue_uid, index);
    if (move === undefined) return Number.POSITIVE_INFINITY;
    return this.#now() - (this.#progress.get(move.id)?.advanced_ms ?? this.#now());
  }

  /** The unfinished moves, or none if this replica is not the catalog's master. */
  reports(): MoveReport[] {
    return this.#moves().map((move) => {
      const progress = this.#progress.get(move.id);
      const { copied_bytes = 0, total_bytes = move.size?.disk_bytes ?? 0, problem = '' } = progress ?? {};
      const activity = progress === undefined ? 'waiting' : progress.is_frozen ? 'frozen' : 'copying';
      const phase = move.phase === 'copying' ? activity : move.phase;
      return { move, phase, copied_bytes: phase === 'switched' ? total_bytes : copied_bytes, total_bytes, problem };
    });
  }

  /** Starts no freeze for a while. */
  pauseSwitches(duration_ms: number): void {
    this.#paused_until_ms = Math.max(this.#paused_until_ms, this.#now() + duration_ms);
  }

  /** Starts the moves whose turn it is. */
  sweep(): void {
    for (const id of this.#progress.keys()) if (this.#find(id) === undefined) this.#progress.delete(id);
    const begun: BegunMove[] = [];
    const waiting: Move[] = [];
    for (const move of this.#moves()) {
      const progress = this.#progress.get(move.id);
      const copies = move.phase === 'copying' && !move.is_forced && this.#entryOf(move) !== undefined;
      if (copies && progress !== undefined) {
        const is_stuck = progress.problem !== '' && this.#now() - progress.advanced_ms >= STUCK_MS;
        begun.push({ move, is_stuck, silent_store: progress.silent_store });
      }
      if (copies && progress === undefined) waiting.push(move);
      else this.resume(move);
    }
    for (const move of nextMoves(begun, waiting)) this.resume(move);
  }

  /** Drives a move, whether or not it is its turn. */
  resume({ id, size }: Move): void {
    const progress = this.#progress.get(id) ?? {
      copied_bytes: 0,
      total_bytes: size?.disk_bytes ?? 0,
      is_frozen: false,
      problem: '',
      silent_store: 0,
      advanced_ms: this.#now(),
      thawed_until_ms: 0,
    };
    this.#progress.set(id, progress);
    this.#tasks.start(id, () => this.#drive(id, progress));
    this.#sweepSoon();
  }

  /** A frozen partition waits for its move, so a failed step is repeated sooner than other work. */
  #sweepSoon(): void {
    if (this.#has_sweep_timer) return;
    this.#has_sweep_timer = true;
    const { environment, onFatal } = this.#context.options;
    environment.after(SWEEP_MS, () => {
      this.#has_sweep_timer = false;
      try {
        this.sweep();
      } catch (error) {
        onFatal(error);
      }
    });
  }

  async #drive(id: number, progress: Progress): Promise<void> {
    for (let move = this.#find(id); move !== undefined; move = this.#find(id)) {
      try {
        if (move.phase === 'copying') await this.#copy(move, progress);
        else if (move.phase === 'switched') await this.#finish(move);
        else await this.#undo(move);
        if (this.#now() >= progress.thawed_until_ms) progress.problem = '';
        progress.silent_store = 0;
      } catch (error) {
        progress.problem = errorMessage(error);
        progress.silent_store = error instanceof SilentStoreError ? error.store_id : 0;
        if (move.phase !== 'copying' || !(error instanceof QueueError)) throw error;
        if (error.reason === 'invalid_argument') await this.#cancel(move, error.message);
        else if (!(await this.#giveUpFreeze(move, progress))) throw error;
      }
    }
    this.sweep();
  }

  async #copy(move: Move, progress: Progress): Promise<void> {
    if (this.#entryOf(move) === undefined) return this.#cancel(move, 'its queue has been deleted or restored');
    const [from, to] = this.#copiesOf(move);
    const source = await this.#call(move, from);
    if (source?.state !== 'serving' && source?.state !== 'frozen') {
      const target = await this.#call(move, to);
      if (target?.state !== 'complete' || target.epoch !== move.epoch)
        return this.#cancel(move, 'its source is lost or has been restored');
      // Unless the source is marked as missing, an install could create an empty copy that serves beside the target.
      if (source?.state === 'absent' && (await this.#call(move, from, { step: 'create' }))?.state !== 'absent') return;
      // A restored source may have accepted settings that the target lacks.
      return this.#switch(move, EntryState.UPDATING);
    }
    if (move.is_forced) return this.#cancel(move, 'an operator has ended it');
    if (isRemovedStore(this.#context, move.to_store)) return this.#cancel(move, 'its target has been removed');
    progress.is_frozen = source.epoch === move.epoch;
    if (source.state === 'frozen' && !progress.is_frozen)
      await this.#call(move, from, { step: 'thaw', epoch: move.epoch - 1 });
    // A silent target also delays the source's reply, so only a direct call shows which of them has failed.
    const target = progress.is_frozen ? null : await this.#call(move, to);
    if (target !== null) checkTimes(move, source, target);
    if (target?.state === 'absent') await checkRoom(this.#connection, to, [source.size]);
    const request = { move, may_freeze: this.#now() >= Math.max(this.#paused_until_ms, progress.thawed_until_ms) };
    const { state, copied_bytes } = await this.#connection.callAddress('CopyPartition', from, request, STEP_OPTIONS);
    if (progress.is_frozen || copied_bytes !== progress.copied_bytes) progress.advanced_ms = this.#now();
    progress.copied_bytes = copied_bytes;
    progress.total_bytes = Math.max(copied_bytes, source.size?.disk_bytes ?? 0);
    if (state === 'complete') await this.#switch(move);
  }

  /** Raises the move's epoch if its source is frozen. No switch can then rely on that freeze, so the source may thaw. */
  async #giveUpFreeze(move: Move, progress: Progress): Promise<boolean> {
    const stalled_ms = this.#now() - progress.advanced_ms;
    if (stalled_ms < FROZEN_STALL_MS) return false;
    const [from] = this.#copiesOf(move);
    const source = await this.#call(move, from);
    const decoding_ms = (source?.size?.state_bytes ?? 0) / DECODED_BYTES_PER_MS;
    if (source?.epoch !== move.epoch || stalled_ms < FROZEN_STALL_MS + decoding_ms) return false;
    progress.thawed_until_ms = this.#now() + THAWED_MS;
    await this.#change(move, ({ version }) => ({ moves: { put: [{ ...move, epoch: version + 1 }] } }));
    return true;
  }

  #switch(move: Move, state?: number): Promise<void> {
    return this.#change(move, () => {
      const entry = this.#entryOf(move);
      const moves = { put: [{ ...move, phase: 'switched' }], switches: true };
      return entry === undefined
        ? null
        : { queue: withPlacement({ ...entry, state: state ?? entry.state }, destinationOf(move)), moves };
    });
  }

  #cancel(move: Move, reason: string): Promise<void> {
    this.#context.options.logger.warn({ ...fieldsOf(move), reason }, 'cancelling the move of a partition');
    return this.#change(move, () => ({ moves: { put: [{ ...move, phase: 'cancelling' }] } }));
  }

  async #finish(move: Move): Promise<void> {
    const [from, to] = this.#copiesOf(move);
    // A silent target may be serving, so not even a forced move ends without it.
    const target = await this.#call({ ...move, is_forced: false }, to, { step: 'activate', epoch: move.epoch });
    // If the target has lost its copy, the source keeps its own, and offers it once the move has ended (resolver.ts).
    const has_arrived = target !== null && target.state !== 'absent' && target.state !== 'arriving';
    if (has_arrived) await this.#call(move, from, { step: 'drop', moved_to: destinationOf(move) });
    await this.#change(move, () => ({ moves: { remove: move.id } }));
    if (has_arrived) this.#context.options.logger.info(fieldsOf(move), 'moved a partition');
  }

  async #undo(move: Move): Promise<void> {
    const [from, to] = this.#copiesOf(move);
    await this.#call(move, from, { step: 'thaw', epoch: move.epoch });
    await this.#call(move, to, { step: 'discard', epoch: move.epoch });
    await this.#change(move, () => ({ moves: { remove: move.id } }));
  }

  /** Resolves to null if the store has been removed, or if the move is forced and the store does not answer. */
  async #call({ is_forced }: Move, copy: CopyAddress, step?: MoveStep): Promise<CopyStatus | null> {
    if (isRemovedStore(this.#context, copy.store_id)) return null;
    return callCopy(this.#connection, copy, step).catch((error: unknown) =>
      is_forced && hasReason(error, 'unavailable') ? null : Promise.reject(error),
    );
  }

  /** Changes the catalog, unless the move has changed since the caller read it. */
  async #change(move: Move, decide: (catalog: Catalog) => MovesDecision): Promise<void> {
    await this.#master.changeMoves(({ catalog }) =>
      catalog.moves.by_id.get(move.id) === move ? decide(catalog) : null,
    );
  }

  /** The entry of a move's queue, if it still has the partition at the move's source. */
  #entryOf(move: Move): QueueEntry | undefined {
    const entry = this.#catalog.get(move.queue);
    if (entry?.queue_uid !== move.queue_uid || entry.state === EntryState.DELETING) return undefined;
    return isSameAddress(placementOf(entry, move.index), sourceOf(move)) ? entry : undefined;
  }

  #copiesOf(move: Move): [from: CopyAddress, to: CopyAddress] {
    const queue = { queue_uid: move.queue_uid, cluster_id: this.#catalog.cluster_id };
    return [
      { ...queue, ...sourceOf(move) },
      { ...queue, ...destinationOf(move) },
    ];
  }

  get #catalog(): Catalog {
    return this.#context.options.machine.features(CATALOG_GROUP).catalog;
  }

  #moves(): Move[] {
    return this.#context.leads(CATALOG_GROUP) ? [...this.#catalog.moves.by_id.values()] : [];
  }

  #find(id: number): Move | undefined {
    return this.#context.leads(CATALOG_GROUP) ? this.#catalog.moves.by_id.get(id) : undefined;
  }

  #now(): number {
    return this.#context.options.environment.monotonic_ms();
  }
}

function fieldsOf({ id, queue, index, from_store, to_store }: Move): Record<string, string | number> {
  return { move: id, queue, partition: index, from: from_store, to: to_store };
}
