/** Puts the decisions of the catalog's master in order, and replicates them. */
import { assert } from '../../../../errors.js';
import type { CatalogCommand, Init, QueueEntry } from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import type { QueueContext } from '../../../host/context.js';
import { CATALOG_GROUP, encodeCatalogCommand } from '../state/feature.js';
import type { Catalog } from '../state/state.js';
import { type Directory, directoryOf } from './directory.js';

/** A batch ends with the decision at which it has this many, or entries of this size. */
const BATCH_DECISIONS_MAX = 32;
const BATCH_BYTES_MAX = 64 * 1024;

/** A command that a decision writes. */
export type CatalogWrite = Omit<Init<CatalogCommand>, 'queue' | 'following'> & {
  readonly queue?: QueueEntry | undefined;
};

interface Decision {
  /** The only queue that the decision may change, or null if it must run alone. */
  readonly queue: string | null;
  /** Never rejects. Resolves to a function that hands the outcome to the caller. */
  run(directory: Directory): Promise<() => void>;
  reject(error: unknown): void;
}

interface Batch {
  readonly draft: Catalog;
  readonly commands: CatalogWrite[];
  bytes: number;
}

/**
 * Runs one decision at a time, each on the state that the one before it has left. Waiting decisions about different
 * queues run on a draft of the catalog and share one command, so that they need not wait for a commit each.
 */
export class CatalogWriter {
  readonly #context: QueueContext;
  /** The running decisions, followed by the waiting ones. */
  readonly #decisions: Decision[] = [];
  #batch: Batch | null = null;

  constructor(context: QueueContext) {
    this.#context = context;
  }

  /** The number of unfinished decisions. */
  get waiting(): number {
    return this.#decisions.length;
  }

  /**
   * Runs `work` in its turn, and settles like it once its writes have been applied. `queue` is the only queue that it
   * changes, or null if it changes keys or moves.
   */
  decide<Result>(queue: string | null, work: (directory: Directory) => Promise<Result>): Promise<Result> {
    return new Promise((resolve, reject) => {
      const run = (directory: Directory): Promise<() => void> =>
        work(directory).then(
          (result) => () => resolve(result),
          (error: unknown) => () => reject(error),
        );
      if (this.#decisions.push({ queue, run, reject }) > 1) return;
      queueMicrotask(() => this.#runAll().catch(this.#context.options.onFatal));
    });
  }

  /** Adds a command of the running decision to its batch. */
  write(command: CatalogWrite): void {
    const batch = this.#batch;
    assert(batch !== null, 'only a running decision writes to the catalog');
    batch.commands.push(command);
    if (command.queue !== undefined) batch.bytes += batch.draft.stage(command.queue, command.remove === true);
  }

  async #runAll(): Promise<void> {
    while (this.#decisions.length > 0) {
      const outcomes: (() => void)[] = [];
      try {
        await this.#propose(await this.#decideBatch(outcomes));
        this.#decisions.splice(0, outcomes.length);
        for (const settle of outcomes) settle();
      } catch (error) {
        // Even a refusal may rest on a change that has not been made.
        for (const { reject } of this.#decisions.splice(0, Math.max(1, outcomes.length))) reject(error);
      }
    }
  }

  /** Runs the first decisions, adds their outcomes to the list, and resolves to their commands. */
  async #decideBatch(outcomes: (() => void)[]): Promise<CatalogWrite[]> {
    const { machine } = this.#context.options;
    this.#context.checkMaster(CATALOG_GROUP);
    const batch: Batch = { draft: machine.features(CATALOG_GROUP).catalog.draft(), commands: [], bytes: 0 };
    const queues = new Set<string | null>();
    this.#batch = batch;
    for (const { queue, run } of this.#decisions) {
      // A second decision about a queue may be a repetition, which must find the record of the first.
      if (queues.has(queue) || (queue === null && queues.size > 0)) break;
      queues.add(queue);
      outcomes.push(await run(directoryOf(this.#context, batch.draft)));
      if (queue === null || queues.size === BATCH_DECISIONS_MAX || batch.bytes >= BATCH_BYTES_MAX) break;
    }
    this.#batch = null;
    return batch.commands;
  }

  async #propose([first, ...following]: readonly CatalogWrite[]): Promise<void> {
    if (first === undefined) return;
    const is_applied = await this.#context.propose(CATALOG_GROUP, encodeCatalogCommand({ following, ...first }));
    // An earlier command, whose proposal had timed out, was chosen after all.
    if (is_applied !== true) throw new QueueError('unavailable', 'the catalog changed during the request');
  }
}
