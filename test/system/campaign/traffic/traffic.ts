/** The bulk of a campaign's messages: a steady load, and a backlog that waits through all faults. */
import type { Client } from '../../../../src/ts/client.js';
import type { Findings } from '../findings.js';
import { stretched } from '../slowdown.js';
import type { Store } from '../store.js';
import { eventually } from '../workload.js';
import { CheckedQueue } from './checked_queue.js';
import { checkVolume, SteadyLoad, type Volume } from './steady.js';
import type { Tracker } from './tracker.js';

const KEYS_MAX = 500;
const FILL_BATCH = 1_000;
const LEASE_MS = 10_000;
/** All queues share the limit on history, so a history of these messages would displace that of the workloads. */
const SETTINGS = { partitions: 3, historyMs: 0, maxAttempts: 0, backoffMinMs: 0, backoffMaxMs: 0 };

/** The amounts of traffic. 0 turns a part off. */
export interface Amounts {
  /** The messages per second of the steady load. */
  readonly rate: number;
  readonly backlog: number;
}

/** What has become of the messages. */
export interface TrafficReport {
  readonly steady: Volume & Tracker['counts'];
  readonly backlog: Tracker['counts'];
}

type Stores = readonly Pick<Store, 'id' | 'faults'>[];
type Reporter = Pick<Findings, 'report'>;

/** Uses the queues `steady` and `backlog`, which span all stores. */
export class Traffic {
  readonly load: SteadyLoad;
  readonly #client: Client;
  readonly #stores: Stores;
  readonly #amounts: Amounts;
  readonly #findings: Reporter;
  readonly #queues: Record<'steady' | 'backlog', CheckedQueue>;

  constructor(client: Client, stores: Stores, amounts: Amounts, findings: Reporter) {
    this.#client = client;
    this.#stores = stores;
    this.#amounts = amounts;
    this.#findings = findings;
    this.#queues = {
      // Each key gets a message at least every second, so a short stall already puts its order at risk.
      steady: new CheckedQueue(client.queue<string>('steady'), Math.min(amounts.rate, KEYS_MAX)),
      backlog: new CheckedQueue(client.queue<string>('backlog'), KEYS_MAX),
    };
    this.load = new SteadyLoad(this.#queues.steady, {
      rate_per_s: amounts.rate,
      isFaultInProgress: () => stores.some(({ faults }) => faults.size > 0),
      onViolation: (error) => findings.report('steady', error),
    });
  }

  get report(): TrafficReport {
    const { steady, backlog } = this.#queues;
    return { steady: { ...this.load.volume, ...steady.tracker.counts }, backlog: backlog.tracker.counts };
  }

  /** Creates the queues, stores the backlog, and starts the steady load. */
  async start(): Promise<void> {
    const settings = { stores: this.#stores.map(({ id }) => id), leaseMs: stretched(LEASE_MS), ...SETTINGS };
    for (const name of Object.keys(this.#queues)) await this.#client.createQueue(name, settings);
    let missing = this.#amounts.backlog;
    const fill = async (): Promise<boolean> => {
      if (missing > 0) missing -= await this.#queues.backlog.send(Math.min(missing, FILL_BATCH));
      return missing === 0;
    };
    await eventually('the backlog is stored', fill, 10);
    if (this.#amounts.rate > 0) this.load.start();
  }

  /** Drains both queues, and reports their violations. It rejects if the load, which must have stopped, was too light. */
  async finish(): Promise<void> {
    for (const [name, queue] of Object.entries(this.#queues)) {
      await queue.drain().catch((error) => this.#findings.report(name, error));
    }
    if (this.#amounts.rate > 0) checkVolume(this.load.volume);
  }
}
