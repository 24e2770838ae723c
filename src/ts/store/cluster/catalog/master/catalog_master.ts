import { errorMessage, PhxError } from '../../../../errors.js';
import type {
  ChangeRecord,
  Init,
  KeyEntry,
  MovesChange,
  QueueEntry,
  QueueProblem,
} from '../../../../protocol/messages.js';
import { checkAwaited } from '../../../../protocol/queues/change_stamp.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import { EntryState } from '../../../../protocol/queues/methods.js';
import { placementOf } from '../../../../protocol/queues/placement.js';
import type { QueueConnection } from '../../../../store_client/queues/connection/connection.js';
import {
  admit,
  type ChangeStep,
  type Notes,
  notesOf,
  refused,
  withNotes,
} from '../../../host/changes/change_admission.js';
import { countOf } from '../../../host/changes/records.js';
import type { QueueContext } from '../../../host/context.js';
import { BackgroundTasks } from '../../../host/upkeep/background.js';
import { CATALOG_GROUP } from '../state/feature.js';
import type { KeyTable } from '../state/key_table.js';
import { type Catalog, installedEntry } from '../state/state.js';
import { FullDiskAllowance, fullDiskError } from './allowance.js';
import { followFiles } from './changes.js';
import { type Directory, directoryOf } from './directory.js';
import { CatalogWriter } from './writer.js';

/** A request waits this long for a partition to accept its new settings. The sweep continues afterwards. */
const INSTALL_OPTIONS = { timeout_ms: 5_000 };
/** Maximum number of changes that wait for their turn. */
const WAITING_CHANGES_MAX = 2_000;

/** The step of a change that the master makes by itself. */
const UNSTAMPED: ChangeStep = { stamp: undefined, name: '' };

/** The outcome of a change. */
export interface Change {
  /** Undefined if the change was made before, and the queue no longer exists. */
  readonly after: QueueEntry | undefined;
  /** Whether the change created the entry or a group. */
  readonly created: boolean;
}

/**
 * A change of the moves, with the entry if a partition gets another placement. Without `moves` it changes nothing.
 * `notes` is what every attempt of the request is to be told.
 */
export type MovesDecision = {
  readonly moves?: Init<MovesChange> | undefined;
  readonly queue?: QueueEntry;
  readonly notes?: Notes;
} | null;

/** Refuses an update of an outdated version. It gets no record, because the caller continues the same change. */
export class VersionError extends QueueError {
  constructor(name: string) {
    super('queue_exists', `queue "${name}" has changed meanwhile: read it again`);
  }
}

/**
 * Carries out the changes of the catalog on its master: records the new entry, installs it in all partitions, and marks
 * it as ready. Every step may be repeated, so the next master finishes a change that a crash has interrupted.
 */
export class CatalogMaster {
  readonly #context: QueueContext;
  readonly #connection: QueueConnection;
  readonly #tasks: BackgroundTasks;
  readonly #allowance: FullDiskAllowance;
  /** The installations in progress, by the version that they install. */
  readonly #installing = new Map<number, Promise<void>>();
  /** The stored entries whose installation has failed, with the error, or that no request is installing, with ''. */
  readonly #delayed = new WeakMap<QueueEntry, string>();
  readonly #writer: CatalogWriter;

  constructor(context: QueueContext, connection: QueueConnection) {
    this.#context = context;
    this.#connection = connection;
    this.#writer = new CatalogWriter(context);
    this.#tasks = new BackgroundTasks(context, 'cannot finish a change of a queue; will retry');
    this.#allowance = new FullDiskAllowance(() => context.options.hasSpace(CATALOG_GROUP));
  }

  /** The current queues. Throws unless this replica is the master of the catalog's Paxos group. */
  directory(): Directory {
    this.#context.checkMaster(CATALOG_GROUP);
    return directoryOf(this.#context, this.#catalog);
  }

  /**
   * Makes a change, and resolves once all partitions have it. `decide` is one of the functions of changes.ts. If `step`
   * was made before, the result has the current entry.
   */
  async change(name: string, decide: (directory: Directory) => QueueEntry, step = UNSTAMPED): Promise<Change> {
    this.#checkLoad();
    const stored = this.directory().stored(name);
    // The name is free for a new queue only after the old one is gone.
    if (stored?.state === EntryState.DELETING) await this.#finish(stored);
    const change = await this.#writer.decide(name, (directory) => this.#record(directory, name, decide, step));
    const { after } = change;
    if (after === undefined || after.state === EntryState.READY) return change;
    // Applications confirm their queues at every start. Only a pause must have reached the partitions by the reply.
    const is_only_confirmed = this.#mayBeOutdated(after) && after.state === EntryState.UPDATING;
    if (is_only_confirmed && !after.groups.some(({ paused }) => paused)) return change;
    await this.#finish(after).catch((error: unknown) => {
      if (!(error instanceof PhxError)) throw error;
      const reason = error instanceof QueueError && !error.retryable ? error.reason : 'unavailable';
      const problem = 'the change is recorded, but has not reached every partition yet';
      throw new QueueError(reason, `${problem}: ${error.message}`, true);
    });
    return { ...change, after: { ...after, state: EntryState.READY } };
  }

  /**
   * Stores the key that `decide` returns, and resolves to whether this or an earlier attempt did. `decide` is one of
   * the functions of key_changes.ts.
   */
  changeKey(decide: (keys: KeyTable, now_ms: number) => KeyEntry | null, step: ChangeStep): Promise<boolean> {
    this.#checkLoad();
    return this.#writer.decide(null, async ({ catalog }) => {
      const { environment } = this.#context.options;
      const based_on = catalog.version;
      const { earlier, record } = admit(this.#context, CATALOG_GROUP, step);
      if (earlier !== undefined) return countOf(earlier) > 0;
      const key = this.#decide(step, record, based_on, () => decide(catalog.keys, Math.floor(environment.wall_ms())));
      if (key === null) {
        this.#writeRecord(step, record, based_on);
        return false;
      }
      // A key is revoked once, so revocations cannot use up a full disk.
      if (key.revoked_at_ms === 0) this.#allowance.require();
      const cluster_id = catalog.cluster_id || (await this.#newClusterId(step));
      const key_change = { key, cluster_id, revision: environment.random() + 1 };
      this.#writer.write({ based_on, key_change, change: record && { ...record, count: 1 } });
      return true;
    });
  }

  /**
   * Records what `decide` returns, and resolves to the notes of the first attempt. It works on a full disk too, because
   * a move is a way to free that disk.
   */
  changeMoves(decide: (directory: Directory) => MovesDecision, step = UNSTAMPED): Promise<Notes> {
    this.#checkLoad();
    return this.#writer.decide(null, async (directory) => {
      const based_on = directory.catalog.version;
      const { earlier, record } = admit(this.#context, CATALOG_GROUP, step);
      if (earlier !== undefined) {
        // This repeats a refusal.
        countOf(earlier);
        return notesOf(earlier);
      }
      const { moves, queue, notes } = this.#decide(step, record, based_on, () => decide(directory)) ?? {};
      const change = record && notes ? withNotes(record, notes) : record;
      if (moves === undefined) this.#writeRecord(step, change, based_on);
      else {
        if (step !== UNSTAMPED) this.#allowance.require();
        this.#writer.write({ based_on, queue: queue && { ...queue, version: based_on + 1 }, moves, change });
      }
      return notes ?? {};
    });
  }

  /** The changes that have failed to reach a partition, or that a restore or an earlier master has left unfinished. */
  unfinishedChanges(): QueueProblem[] {
    const { catalog } = this.directory();
    return [...catalog.pending].flatMap((queue) => {
      const entry = catalog.get(queue);
      const delay = entry && (this.#delayed.get(entry) ?? (this.#installing.has(entry.version) ? undefined : ''));
      if (delay === undefined) return [];
      return {
        queue,
        problem: `A change of queue "${queue}" has not reached every partition${delay && `: ${delay}`}.`,
      };
    });
  }

  /** Finishes interrupted changes, and adds the queues that pubs have gained in the files. */
  sweep(): void {
    const catalog = this.#catalog;
    if (catalog.count === 0 || !this.#context.leads(CATALOG_GROUP)) return;
    this.#allowance.refresh();
    for (const name of catalog.pending) {
      const entry = catalog.get(name);
      if (entry === undefined || this.#mayBeOutdated(entry)) continue;
      if (!this.#installing.has(entry.version) && !this.#delayed.has(entry)) this.#delayed.set(entry, '');
      this.#tasks.start(name, () => this.#finish(entry));
    }
    for (const { pub_id } of this.#context.options.view().pubs) {
      const name = `pub-${pub_id}`;
      const entry = catalog.get(name);
      if (entry?.state !== EntryState.READY || this.#mayBeOutdated(entry)) continue;
      this.#tasks.start(name, async () => {
        await this.change(name, (directory) => followFiles(directory, requireQueue(directory, name, 0)));
      });
    }
  }

  get #catalog(): Catalog {
    return this.#context.options.machine.features(CATALOG_GROUP).catalog;
  }

  /** Whether partitions may have newer settings and groups, so that installing this entry could delete messages. */
  #mayBeOutdated({ queue_uid, state }: QueueEntry): boolean {
    return state !== EntryState.DELETING && this.#catalog.moves.restored_versions.has(queue_uid);
  }

  #checkCurrent(entry: QueueEntry): void {
    if (!this.#mayBeOutdated(entry)) return;
    const problem = `the catalog was restored, and has not compared queue "${entry.name}" with its partitions yet`;
    throw new QueueError('unavailable', problem);
  }

  #checkLoad(): void {
    if (this.#writer.waiting < WAITING_CHANGES_MAX) return;
    throw new QueueError('overloaded', 'too many changes of queues are waiting: try again later');
  }

  async #record(
    directory: Directory,
    name: string,
    decide: (directory: Directory) => QueueEntry,
    step: ChangeStep,
  ): Promise<Change> {
    const { environment } = this.#context.options;
    const { version, last_queue_uid } = directory.catalog;
    const before = directory.stored(name);
    const { earlier, record } = admit(this.#context, CATALOG_GROUP, step);
    if (earlier !== undefined) return { created: countOf(earlier) > 0, after: before ?? directory.find(name) };
    if (before?.state === EntryState.DELETING) throw new QueueError('unavailable', `queue "${name}" is being deleted`);
    const decided = this.#decide(step, record, version, () => decide(directory));
    if (decided === before || decided.state === EntryState.READY) {
      this.#writeRecord(step, record, version);
      return { after: decided, created: false };
    }
    this.#checkCurrent(decided);
    this.#allowance.requireFor(before, decided);
    const cluster_id = directory.catalog.cluster_id || (await this.#newClusterId(step));
    const now_ms = Math.floor(environment.wall_ms());
    const after = { ...decided, cluster_id, version: version + 1, updated_at_ms: now_ms };
    if (after.queue_uid === 0) {
      Object.assign(after, { queue_uid: last_queue_uid + 1, nonce: environment.random(), created_at_ms: now_ms });
    }
    const created = before === undefined || after.last_group_id > before.last_group_id;
    const change = record && { ...record, count: Number(created) };
    this.#writer.write({ based_on: version, queue: after, remove: false, change });
    return { after, created };
  }

  /** Runs a decision, and records a refusal before it passes it on. */
  #decide<Result>(step: ChangeStep, record: ChangeRecord | undefined, based_on: number, decide: () => Result): Result {
    try {
      return decide();
    } catch (error) {
      if (error instanceof QueueError && !(error instanceof VersionError)) {
        this.#writeRecord(step, record && refused(record, error), based_on);
      }
      throw error;
    }
  }

  /** Records a step that changes nothing now, so that a late copy of it changes nothing either. */
  #writeRecord({ stamp }: ChangeStep, change: ChangeRecord | undefined, based_on: number): void {
    // Applications confirm their queues at every start, which must not use up the reserve of a full disk.
    if (change === undefined || (stamp?.age_ms === 0 && !this.#context.options.hasSpace(CATALOG_GROUP))) return;
    if (!this.#allowance.take()) throw fullDiskError(true);
    this.#writer.write({ based_on, change });
  }

  /** Returns the id for a new catalog, after checking that this is the store that should create it. */
  async #newClusterId({ stamp }: ChangeStep): Promise<number> {
    const { view, environment } = this.#context.options;
    const { store_id } = await this.#connection.findCatalog(INSTALL_OPTIONS);
    if (store_id !== view().store_id) throw new QueueError('no_catalog', `the catalog belongs in store ${store_id}`);
    // The search may have outlasted the sender's patience.
    if (stamp !== undefined) checkAwaited(stamp, environment.wall_ms());
    return environment.random() + 1;
  }

  /** Installs an entry that is not ready, or joins the installation in progress. */
  #finish(entry: QueueEntry): Promise<void> {
    const { version } = entry;
    const noteFailure = (error: unknown): never => {
      const stored = this.#catalog.get(entry.name);
      if (stored?.version === version) this.#delayed.set(stored, errorMessage(error));
      throw error;
    };
    const installing =
      this.#installing.get(version) ??
      this.#install(entry)
        .catch(noteFailure)
        .finally(() => this.#installing.delete(version));
    this.#installing.set(version, installing);
    return installing;
  }

  async #install(queue: QueueEntry): Promise<void> {
    this.#checkCurrent(queue);
    const is_deleting = queue.state === EntryState.DELETING;
    const summary = installedEntry(queue);
    // A store that is lost may be removed before or while its partitions of a deleted queue are being closed.
    const isRemoved = (index: number): boolean =>
      this.#context.options.view().removed_stores?.includes(queue.partitions[index]?.store_id ?? 0) === true;
    // The concurrent calls of `work` share this iterator.
    const indexes = queue.partitions.keys();
    const work = async (): Promise<void> => {
      for (const index of indexes) {
        if (isRemoved(index)) continue;
        const install = { config: { queue: summary, index }, placement: placementOf(queue, index) };
        const call = is_deleting
          ? this.#connection.callPartition('ClosePartition', { queue, index }, {}, INSTALL_OPTIONS)
          : this.#connection.callPartition('InstallPartition', { queue, index }, install, INSTALL_OPTIONS);
        await call.catch((error: unknown) => (isRemoved(index) ? undefined : Promise.reject(error)));
      }
    };
    const length = Math.min(this.#context.limits.installs_max, queue.partitions.length);
    await Promise.all(Array.from({ length }, work));
    await this.#writer.decide(queue.name, async ({ catalog }) => {
      const current = catalog.get(queue.name);
      // A newer change has its own installation.
      if (current?.version !== queue.version || current.state === EntryState.READY) return;
      const ready = { ...current, state: EntryState.READY };
      this.#writer.write({ based_on: catalog.version, queue: ready, remove: is_deleting });
    });
    // Clients cannot use a new queue until its newest change is installed too.
    const newest = this.#catalog.get(queue.name);
    if (newest?.state === EntryState.CREATING && newest.version > queue.version) await this.#finish(newest);
  }
}

/** Returns the queue with this name. If `queue_uid` is not 0, the queue must have that id. */
export function requireQueue(directory: Directory, name: string, queue_uid: number): QueueEntry {
  const entry = directory.find(name);
  if (entry === undefined || (queue_uid !== 0 && entry.queue_uid !== queue_uid)) throw queueNotFound(name);
  return entry;
}

/** The error for a name that the catalog does not have. */
export function queueNotFound(name: string): QueueError {
  return new QueueError('queue_not_found', `there is no queue "${name.slice(0, 80)}": create it first`);
}
