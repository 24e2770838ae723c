/**
 * The weights of a topic's consumers as its scheduler tells them. Asked for again and again, with this consumer's load. If no
 * scheduler answers, the last ones are kept; after a long time, and before the first answer, the configured ones count.
 */

import { pause } from '../../common/backoff.js';
import type { TopicFiles } from '../../config/global_config.js';
import { PhxError } from '../../errors.js';
import { type AddrScale, decode, encode } from '../../protocol/messages.js';
import { RetCode, retCodeName } from '../../protocol/ret_code.js';
import type { MasterClient } from '../../rpc/client/master_client.js';

/** Weights of a scheduler that does not answer any more count so long, in milliseconds. */
const KEEP_MS = 600_000;
const CALL_TIMEOUT_MS = 2_000;

/** A consumer, by its address. */
export interface ConsumerAddress {
  readonly ip: string;
  readonly port: number;
}

export interface DynamicWeightsOptions {
  readonly own: ConsumerAddress;
  /** The configuration as it is now. */
  readonly files: () => TopicFiles;
  /** What this consumer has to do now, in percent: its machine's processors, and its workers. */
  readonly load: () => { readonly cpu: number; readonly proc_used_ratio: number };
  /** Whether anybody needs the weights now; default: always. */
  readonly isWanted?: () => boolean;
  readonly schedulers: Pick<MasterClient, 'call'>;
  /** The weights are others now. */
  readonly onChange: () => void;
  readonly log: (level: 'info' | 'warn', line: string) => void;
  readonly now_ms?: () => number;
}

/** See the head of this file. */
export class DynamicWeights {
  readonly #options: DynamicWeightsOptions;
  readonly #now_ms: () => number;
  readonly #stop = new AbortController();
  #running: Promise<void> | null = null;
  #weights: ReadonlyMap<string, number> | null = null;
  #answered_ms = 0;
  /** Why there are no weights of now; null if there are. */
  #obstacle: string | null = null;

  constructor(options: DynamicWeightsOptions) {
    this.#options = options;
    this.#now_ms = options.now_ms ?? (() => performance.now());
  }

  /** Begins to ask. */
  start(): void {
    this.#running ??= this.#run();
  }

  /** Resolves when nothing is asked any more. */
  async close(): Promise<void> {
    this.#stop.abort();
    await this.#running;
  }

  /** Why no scheduler tells weights now, for people; null if one does. */
  get obstacle(): string | null {
    return this.#obstacle;
  }

  /** The weight of a consumer that is configured with `configured`; that where no scheduler knows it. */
  weightOf({ ip, port }: ConsumerAddress, configured: number): number {
    return this.#weights?.get(`${ip}:${port}`) ?? configured;
  }

  /** Asks once. */
  async ask(): Promise<void> {
    const why = await this.#answer();
    const now_ms = this.#now_ms();
    if (typeof why !== 'string') {
      this.#answered_ms = now_ms;
      if (this.#obstacle !== null) this.#options.log('info', 'a scheduler tells the weights');
      this.#obstacle = null;
      if (why !== null) this.#use(new Map(why.map(({ addr, scale }) => [`${addr?.ip}:${addr?.port}`, scale])));
      return;
    }
    if (this.#obstacle === null) {
      const kept = this.#weights === null ? 'configured weights count' : 'the last weights are kept';
      this.#options.log('warn', `no scheduler tells weights, ${kept}: ${why}`);
    }
    this.#obstacle = why;
    if (this.#weights !== null && now_ms - this.#answered_ms >= KEEP_MS) {
      this.#options.log('warn', 'no scheduler told weights for so long that the configured ones count');
      this.#use(null);
    }
  }

  async #run(): Promise<void> {
    const { signal } = this.#stop;
    while (!signal.aborted) {
      if (this.#options.isWanted?.() !== false) await this.ask();
      await pause(this.#options.files().topic.topic.scheduler_get_scale_interval_s * 1_000, signal);
    }
  }

  /** The weights; null: a scheduler leads that does not know them yet; or why there is no answer. */
  async #answer(): Promise<AddrScale[] | string | null> {
    const { own, files, load, schedulers } = this.#options;
    const { info, scheduler } = files();
    const { topic_id } = info;
    if (scheduler.addrs.length === 0) return 'none is configured';
    const request = { topic_id, addr: { ip: own.ip, port: own.port, paxos_port: 0 }, load_info: load() };
    try {
      const { result, body } = await schedulers.call({
        route: `${topic_id}`,
        candidates: scheduler.addrs,
        service: 'scheduler',
        method: 'GetAddrScale',
        idempotent: true,
        redirectOf: () => null,
        timeout_ms: CALL_TIMEOUT_MS,
        signal: this.#stop.signal,
        encodeFor: ({ ip, port, paxos_port }) =>
          encode('GetAddrScaleRequest', { ...request, master_addr: { ip, port, paxos_port } }),
      });
      if (result === RetCode.OK) return decode('GetAddrScaleResponse', body).addr_scales;
      return result === RetCode.NOT_READY ? null : `answered with ${result} (${retCodeName(result)})`;
    } catch (error) {
      if (error instanceof PhxError) return error.message;
      throw error;
    }
  }

  #use(weights: ReadonlyMap<string, number> | null): void {
    const before = textOf(this.#weights);
    this.#weights = weights;
    if (textOf(weights) !== before && !this.#stop.signal.aborted) this.#options.onChange();
  }
}

function textOf(weights: ReadonlyMap<string, number> | null): string {
  return weights === null ? '' : JSON.stringify([...weights].sort());
}
