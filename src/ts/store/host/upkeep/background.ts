import { ThrottledLogger } from '../../../common/diagnostics/throttled_logger.js';
import { sleep } from '../../../common/time/environment.js';
import { PhxError } from '../../../errors.js';
import { hasReason } from '../../../protocol/queues/errors.js';
import { MovedError } from '../../../protocol/queues/placement.js';
import { isWrongReplica } from '../../../rpc/client/master_client.js';
import { SuspendedError } from '../../cluster/moves/state/placements.js';
import { type QueueContext, RefusalError } from '../context.js';

/** After a task has failed, it cannot start again for this long. */
export const RETRY_PAUSE_MS = 250;

/**
 * Runs one kind of a master's background work, with at most one task at a time for each key. A task that fails is not
 * repeated here: the periodic sweep starts it again if its work is still due.
 */
export class BackgroundTasks {
  readonly #context: QueueContext;
  readonly #failure_message: string;
  readonly #failures: ThrottledLogger;
  readonly #running = new Set<string | number>();

  /** `failure_message` is logged when a task fails. */
  constructor(context: QueueContext, failure_message: string) {
    this.#context = context;
    this.#failure_message = failure_message;
    this.#failures = new ThrottledLogger(context.options.logger);
  }

  get is_busy(): boolean {
    return this.#running.size > 0;
  }

  /** Starts a task, unless one with the same key is running. */
  start(key: string | number, work: () => Promise<void>): void {
    if (this.#running.has(key) || this.#context.is_stopped) return;
    this.#running.add(key);
    this.#run(key, work).catch(this.#context.options.onFatal);
  }

  async #run(key: string | number, work: () => Promise<void>): Promise<void> {
    try {
      await work();
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      if (this.#context.is_stopped) return;
      if (!isRoutine(error)) this.#failures.warn('', { task: key, error: error.message }, this.#failure_message);
      await sleep(this.#context.options.environment, RETRY_PAUSE_MS);
    } finally {
      this.#running.delete(key);
    }
  }
}

/** Whether a task failed because leadership or its partition moved, or because its queue or group was deleted. */
export function isRoutine(error: PhxError): boolean {
  if (error instanceof RefusalError) return isWrongReplica(error.refusal.code);
  if (error instanceof SuspendedError || error instanceof MovedError) return true;
  return hasReason(error, 'queue_not_found', 'group_not_found');
}
