/** Runs the programs of workflows on two virtual stores, with lost requests but without replication. */
import { sleep } from '../../../../src/ts/common/time/environment.js';
import { PhxError } from '../../../../src/ts/errors.js';
import { SIGNAL_READS_KEPT } from '../../../../src/ts/store/features/workflows/state/signal_reads.js';
import { workflowsOf } from '../../../../src/ts/store/features/workflows/state/slot.js';
import type { Partition } from '../../../../src/ts/store/queue/partition.js';
import { REF_BYTES } from '../../../../src/ts/store/queue/tables/message_ref.js';
import { LANE_BYTES } from '../../../../src/ts/store/queue/tables/ref_chunk.js';
import { describeFinding } from '../../../../src/ts/store/shared/findings.js';
import { type Generators, generatorsOf } from '../../../support/random.js';
import { VirtualCluster, type VirtualStore } from '../../../support/virtual_store.js';
import type { Process } from './handler.js';
import type { Reporter } from './rules.js';

const DRAIN_MS_MAX = 100_000;
/** Longer than every `history_ms`, and than the search for lost children. */
const CLEANUP_MS = 40_000;

/** What a run needs of its programs. */
interface Programs {
  readonly is_draining: boolean;
  readonly unfinished: string | null;
  drain(client: Process): Promise<void>;
  /** Is called after each request to a store. */
  checkOrder?(partition: Partition): void;
}

/** One run, which its seed determines. */
export abstract class VirtualRun {
  /** The rare paths that the run has reached. */
  readonly reached = new Set<string>();
  protected abstract readonly programs: Programs;
  protected readonly cluster = new VirtualCluster();
  protected readonly clock = this.cluster.clock;
  protected readonly random: Generators;
  protected readonly trace: (line: string) => void;
  protected readonly running: { readonly client: Process; readonly ended: Promise<unknown> }[] = [];
  protected readonly reporter: Reporter = {
    now_ms: () => this.clock.monotonic_ms(),
    violate: (rule, detail) => this.violate(rule, detail),
    sometimes: (name) => this.reached.add(name),
  };
  readonly #violations = new Map<string, string>();

  constructor(seed: number, trace?: (line: string) => void) {
    this.random = generatorsOf(seed);
    this.trace = (line) => trace?.(`${this.clock.monotonic_ms()} ${line}`);
    this.#disturbCalls();
    for (const store_id of [1, 2]) this.cluster.addStore(store_id);
  }

  /** Runs all workflows to their ends, or until the time is up. */
  protected async drain(): Promise<void> {
    const end_ms = this.clock.monotonic_ms() + DRAIN_MS_MAX;
    void this.launch('drain', (client) => this.programs.drain(client));
    await this.clock.until('the drain ends', () => !this.programs.unfinished || this.clock.monotonic_ms() > end_ms);
  }

  /** Makes the final checks, and resolves to the first violation of each rule. */
  protected async finish(): Promise<string[]> {
    const { stores, fatal } = this.cluster;
    if (this.programs.unfinished !== null) this.violate('no convergence', this.programs.unfinished);
    else await this.#checkCleanup();
    for (const store of stores) this.restart(store);
    for (const each of stores.flatMap(({ findings }) => findings)) this.violate('finding', describeFinding(each));
    for (const error of fatal) this.violate('failure', String(error));
    return Array.from(this.#violations, ([rule, detail]) => `${rule}: ${detail}`);
  }

  /** Delays and loses requests and replies, so that faults fall between the steps of a forwarding. */
  #disturbCalls(): void {
    const { rpc } = this.cluster;
    const { call } = rpc;
    const transmit = async (): Promise<void> => {
      if (this.programs.is_draining || !this.random('network').chance(0.1)) return;
      await sleep(this.clock, this.random('network').between(0, 100));
      if (this.random('network').chance(0.1)) throw new PhxError('RPC_IO', 'the connection broke');
    };
    // A real store that stops during a call breaks the connection.
    const disconnect = (error: unknown): never => {
      throw error instanceof PhxError && error.code === 'CLOSED' ? new PhxError('RPC_IO', error.message) : error;
    };
    rpc.call = async (...request) => {
      await transmit();
      const reply = await call(...request).catch(disconnect);
      for (const { state } of this.cluster.stores) for (const each of state.values()) this.programs.checkOrder?.(each);
      await transmit();
      return reply;
    };
  }

  protected launch(role: string, program: (client: Process) => Promise<void>): Promise<unknown> {
    const client: Process = {
      queues: this.cluster.connect(),
      alive: true,
      sleep: (duration_ms) => sleep(this.clock, duration_ms),
      options: () => ({ timeout_ms: 500 }),
      trace: (line) => this.trace(`${role} ${line}`),
    };
    const ended = program(client).catch((error: unknown) => this.cluster.fatal.push(error));
    this.running.push({ client, ended });
    return ended;
  }

  /** A store that replays its log from its last checkpoint must arrive at the same state. */
  protected restart(store: VirtualStore): void {
    const before = Buffer.concat(store.machine.snapshot(0));
    store.restart();
    if (!before.equals(Buffer.concat(store.machine.snapshot(0))))
      this.violate('different snapshot', `store ${store.store_id} has another state after a restart`);
    store.checkpoint();
  }

  async #checkCleanup(): Promise<void> {
    await this.clock.advance(CLEANUP_MS);
    for (const partition of this.cluster.stores.flatMap(({ state }) => [...state.values()])) {
      const { queue } = partition;
      // The ring of reads and the row with their count outlast the workflows.
      const reads = Math.min(workflowsOf(partition)?.signal_reads.count ?? 0, SIGNAL_READS_KEPT);
      const ring_bytes = reads === 0 ? 0 : (reads + 1) * (REF_BYTES + LANE_BYTES);
      const bytes = (workflowsOf(partition)?.state_bytes ?? 0) - ring_bytes;
      if (bytes > 0) this.violate('state left', `queue ${queue.name} keeps ${bytes} bytes for finished workflows`);
    }
  }

  protected pass(mean_ms: number): Promise<void> {
    return this.clock.advance(this.random('faults').integer(1, 2 * mean_ms));
  }

  protected violate(rule: string, detail: string): void {
    this.trace(`${rule}: ${detail}`);
    if (!this.#violations.has(rule)) this.#violations.set(rule, detail);
  }
}
