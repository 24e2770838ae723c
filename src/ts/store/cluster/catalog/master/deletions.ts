/**
 * Deletes a queue or a group only if it has no work (docs/internals/named-queues.md#deleting-only-what-is-empty).
 *
 * The work is in the partitions and the decision in the catalog, and no command spans both. So the master first seals the
 * queue, which is an ordinary change of its entry, then counts, and deletes only if the entry has not changed since.
 */
import { describeRemedy, describeWork } from '../../../../common/text/work_text.js';
import type { QueueEntry, RemainingWork } from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import { EntryState } from '../../../../protocol/queues/methods.js';
import type { QueueConnection } from '../../../../store_client/queues/connection/connection.js';
import { eachPartition } from '../../../../store_client/queues/connection/each_partition.js';
import type { ChangeStep } from '../../../host/changes/change_admission.js';
import type { QueueContext } from '../../../host/context.js';
import { BackgroundTasks } from '../../../host/upkeep/background.js';
import { CATALOG_GROUP } from '../state/feature.js';
import { type CatalogMaster, type Change, requireQueue } from './catalog_master.js';
import { withSeal } from './changes.js';
import type { Directory } from './directory.js';

/** Shorter than an attempt of the request, so that its caller learns why it has failed. */
const COUNT_OPTIONS = { timeout_ms: 2_000 };

/** A request that deletes a queue, or one of its groups. */
export interface Deletion {
  readonly queue: string;
  readonly group?: string;
  readonly if_empty: boolean;
  readonly step: ChangeStep;
  /** Returns the entry after the deletion, or throws QueueError. */
  decide(directory: Directory): QueueEntry;
}

/** The work that the partitions of an entry have had. */
interface Count {
  readonly entry: QueueEntry;
  readonly work: RemainingWork;
}

/** Ends a decision that needs a count. It is no QueueError, so it is not recorded as a refusal. */
class NotCounted extends Error {
  readonly entry: QueueEntry;

  constructor(entry: QueueEntry) {
    super('the work of the queue has not been counted');
    this.entry = entry;
  }
}

/** The deletions that the catalog's master carries out. */
export class Deletions {
  readonly #context: QueueContext;
  readonly #connection: QueueConnection;
  readonly #master: CatalogMaster;
  readonly #tasks: BackgroundTasks;
  /** The names of the entries whose work a request is counting. */
  readonly #counting = new Set<string>();

  constructor(context: QueueContext, connection: QueueConnection, master: CatalogMaster) {
    this.#context = context;
    this.#connection = connection;
    this.#master = master;
    this.#tasks = new BackgroundTasks(context, 'cannot lift the seal of a queue; will retry');
  }

  /** Makes a deletion. Rejects with `queue_not_empty`, or with `unavailable` if it cannot count the work. */
  async run(deletion: Deletion): Promise<Change> {
    if (!deletion.if_empty || !this.#context.hasFeature(CATALOG_GROUP, 'deletion_if_empty'))
      return this.#master.change(deletion.queue, deletion.decide, deletion.step);
    // This answers a repetition, and refuses a protected queue, without asking any partition.
    const outcome = await this.#decide(deletion);
    if (!(outcome instanceof NotCounted)) return outcome;
    const { name } = outcome.entry;
    if (this.#counting.has(name)) throw new QueueError('unavailable', `another deletion in queue "${name}" is running`);
    this.#counting.add(name);
    try {
      const counted = await this.#decide(deletion, await this.#count(deletion, outcome.entry));
      if (!(counted instanceof NotCounted)) return counted;
      throw new QueueError('unavailable', `queue "${name}" has changed during the deletion`);
    } finally {
      this.#counting.delete(name);
      this.sweep();
    }
  }

  /** Lifts the seals that no request needs, such as those of a refused deletion, an earlier master or a backup. */
  sweep(): void {
    if (!this.#context.leads(CATALOG_GROUP)) return;
    const { catalog } = this.#context.options.machine.features(CATALOG_GROUP);
    for (const name of catalog.sealed) {
      if (this.#counting.has(name)) continue;
      this.#tasks.start(name, async () => {
        await this.#master.change(name, (directory) => {
          const entry = requireQueue(directory, name, 0);
          return entry.is_sealed && !this.#counting.has(name) ? withSeal(entry, false) : entry;
        });
      });
    }
  }

  /** Deletes or refuses, with a record of either. An empty count is valid only for the sealed entry that it has seen. */
  #decide(deletion: Deletion, count?: Count): Promise<Change | NotCounted> {
    const decide = (directory: Directory): QueueEntry => {
      const after = deletion.decide(directory);
      const entry = requireQueue(directory, deletion.queue, 0);
      // No client can have used a queue that is still being created.
      if (entry.state === EntryState.CREATING) return after;
      if (count?.entry.queue_uid === entry.queue_uid && !isEmpty(count.work)) throw notEmptyError(deletion, count);
      if (count?.entry.version !== entry.version) throw new NotCounted(entry);
      // The partitions of a deleted queue get no further install, so they stay sealed until they are closed.
      return { ...after, is_sealed: false };
    };
    return this.#master
      .change(deletion.queue, decide, deletion.step)
      .catch((error: unknown) => (error instanceof NotCounted ? error : Promise.reject(error)));
  }

  /** Counts without a seal first, so that the refused deletion of a busy queue delays no send. */
  async #count(deletion: Deletion, entry: QueueEntry): Promise<Count> {
    const { name, queue_uid } = entry;
    try {
      const first = await this.#ask(deletion, entry);
      if (!isEmpty(first.work)) return first;
      const { after = entry } = await this.#master.change(name, (directory) =>
        withSeal(requireQueue(directory, name, queue_uid), true),
      );
      return await this.#ask(deletion, after);
    } catch (error) {
      if (!(error instanceof QueueError) || !error.retryable) throw error;
      const problem = `cannot tell whether ${subjectOf(deletion)} is empty (${error.message})`;
      throw new QueueError(error.reason, `${problem}: try again, or use force to delete it with whatever it has`);
    }
  }

  async #ask({ group }: Deletion, entry: QueueEntry): Promise<Count> {
    const group_id = entry.groups.find(({ name }) => name === group)?.group_id ?? 0;
    const parts = await eachPartition(entry, (index) =>
      this.#connection.callPartition('CountWork', { queue: entry, index, group_id }, {}, COUNT_OPTIONS),
    );
    const sum = (field: keyof RemainingWork): number => parts.reduce((total, part) => total + part[field], 0);
    const messages = { unfinished: sum('unfinished'), dead: sum('dead'), waiting_sends: sum('waiting_sends') };
    return { entry, work: { schedules: sum('schedules'), ...messages } };
  }
}

function isEmpty({ unfinished, dead, waiting_sends, schedules }: RemainingWork): boolean {
  return unfinished + dead + waiting_sends + schedules === 0;
}

function subjectOf({ queue, group }: Deletion): string {
  return group === undefined ? `queue "${queue}"` : `group "${group}" of queue "${queue}"`;
}

function notEmptyError(deletion: Deletion, { entry, work }: Count): QueueError {
  const is_sum = deletion.group === undefined && entry.groups.length > 1 && work.unfinished + work.dead > 0;
  const scope = is_sum ? ' in all groups together' : '';
  const problem = `${subjectOf(deletion)} has ${describeWork(work)}${scope}`;
  return new QueueError('queue_not_empty', `${problem}: ${describeRemedy(work)}, or use force to destroy it for good`);
}
