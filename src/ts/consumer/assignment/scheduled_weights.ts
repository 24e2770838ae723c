/** Dynamic weights as a consumer uses them: asked for only where one of its groups wants them, over connections of their own. */
import { findConsumer } from '../../config/server/own_address.js';
import { RpcClient } from '../../rpc/client/client.js';
import { MasterClient } from '../../rpc/client/master_client.js';
import { type AssignedQueue, type QueueProgress, queueKey } from '../assigned_queue.js';
import { groupsServed, hasScheduler } from './assignment.js';
import { type ConsumerAddress, DynamicWeights, type DynamicWeightsOptions } from './dynamic_weights.js';
import { MachineLoad } from './machine_load.js';

export interface ScheduledWeightsOptions extends Pick<DynamicWeightsOptions, 'own' | 'files' | 'onChange' | 'log'> {
  /** How many of the workers have something to do, in percent. */
  readonly busy_percent: () => number;
  /** Whether it serves its queues; if not, it keeps silent, and others get them. */
  readonly serves: () => boolean;
}

/** See the head of this file. */
export class ScheduledWeights {
  readonly #client = new RpcClient();
  readonly #weights: DynamicWeights;

  constructor(options: ScheduledWeightsOptions) {
    const { own, files, busy_percent, serves, onChange, log } = options;
    const machine = new MachineLoad();
    this.#weights = new DynamicWeights({
      own,
      files,
      onChange,
      log,
      load: () => ({ cpu: machine.percent(), proc_used_ratio: busy_percent() }),
      isWanted: () => {
        const consumer = findConsumer(files(), own);
        if (consumer === null || !serves()) return false;
        return groupsServed(files().topic, consumer).some((group) => hasScheduler(files(), group));
      },
      schedulers: new MasterClient(this.#client),
    });
  }

  /** Begins to ask. */
  start(): void {
    this.#weights.start();
  }

  /** The weight of a consumer that is configured with `configured`. */
  weightOf(addr: ConsumerAddress, configured: number): number {
    return this.#weights.weightOf(addr, configured);
  }

  async close(): Promise<void> {
    await this.#weights.close();
    await this.#client.close();
  }
}

/** How many of the workers, each with its share of the queues, have items in work, in percent. */
export function busyPercent(progress: readonly QueueProgress[], shares: readonly (readonly AssignedQueue[])[]): number {
  const busy = new Set(progress.filter(({ in_flight }) => in_flight > 0).map(queueKey));
  // Without workers all of it is done in this process.
  if (shares.length === 0) return busy.size > 0 ? 100 : 0;
  return Math.round(
    (100 * shares.filter((share) => share.some((queue) => busy.has(queueKey(queue)))).length) / shares.length,
  );
}
