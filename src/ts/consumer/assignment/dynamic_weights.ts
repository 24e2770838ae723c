import { randomBytes } from 'node:crypto';
import type { Logger } from '../../common/diagnostics/logger.js';
import { pause } from '../../common/time/backoff.js';
import type { TopicFiles } from '../../config/global_config.js';
import { PhxError } from '../../errors.js';
import { type AddrScale, decode, encode } from '../../protocol/messages.js';
import { RetCode, retCodeName } from '../../protocol/ret_code.js';
import type { MasterClient } from '../../rpc/client/master_client.js';

/** How long the last weights stay in use after the scheduler has stopped answering. */
const KEEP_MS = 600_000;
const CALL_TIMEOUT_MS = 2_000;

/** The address that identifies a consumer. */
export interface ConsumerAddress {
  readonly ip: string;
  readonly port: number;
}

/** Dependencies of `DynamicWeights`. */
export interface DynamicWeightsOptions {
  readonly own: ConsumerAddress;
  /** Returns the current configuration. */
  readonly files: () => TopicFiles;
  /** Returns this consumer's load in percent: CPU use, and the fraction of busy workers. */
  readonly load: () => { readonly cpu: number; readonly proc_used_ratio: number };
  /** Whether to poll now; by default always. A scheduler treats a consumer that stops polling as dead. */
  readonly isWanted?: () => boolean;
  readonly schedulers: Pick<MasterClient, 'call'>;
  /** Called when the weights have changed. */
  readonly onChange: () => void;
  readonly logger: Logger;
  readonly now_ms?: () => number;
}

/**
 * Polls the topic's scheduler for the weights of all consumers, and reports this consumer's load with each request. The
 * configured weights apply before the first answer, and again when no scheduler has answered for ten minutes.
 */
export class DynamicWeights {
  readonly #options: DynamicWeightsOptions;
  readonly #now_ms: () => number;
  readonly #stop = new AbortController();
  readonly #process_id = randomBytes(8).readBigUInt64LE() | 1n;
  #has_polled = false;
  #running: Promise<void> | null = null;
  #weights: ReadonlyMap<string, number> | null = null;
  #answered_ms = 0;
  #error: string | null = null;

  constructor(options: DynamicWeightsOptions) {
    this.#options = options;
    this.#now_ms = options.now_ms ?? (() => performance.now());
  }

  /** Starts polling. */
  start(): void {
    this.#running ??= this.#run();
  }

  /** Stops polling, and waits for the request in flight. */
  async close(): Promise<void> {
    this.#stop.abort();
    await this.#running;
  }

  /** Tells the scheduler that this consumer has stopped. If that fails, the scheduler notices the missing reports. */
  async leave(signal: AbortSignal): Promise<void> {
    if (this.#has_polled) await this.#request({ leaving: true, signal });
  }

  /** Why the last poll failed, or null if it succeeded. */
  get error(): string | null {
    return this.#error;
  }

  /** Returns the scheduler's weight for a consumer, or `configured` if there is none. */
  weightOf({ ip, port }: ConsumerAddress, configured: number): number {
    return this.#weights?.get(`${ip}:${port}`) ?? configured;
  }

  /** Polls the scheduler once. */
  async poll(): Promise<void> {
    this.#has_polled = true;
    const answer = await this.#request({ leaving: false, signal: this.#stop.signal });
    const now_ms = this.#now_ms();
    if (typeof answer !== 'string') {
      this.#answered_ms = now_ms;
      if (this.#error !== null) this.#options.logger.info('scheduler is answering again');
      this.#error = null;
      if (answer !== null) this.#use(new Map(answer.map(({ addr, scale }) => [`${addr?.ip}:${addr?.port}`, scale])));
      return;
    }
    if (this.#error === null) {
      const weights = this.#weights === null ? 'configured' : 'last_known';
      this.#options.logger.warn({ weights, error: answer }, 'cannot get weights from a scheduler');
    }
    this.#error = answer;
    if (this.#weights !== null && now_ms - this.#answered_ms >= KEEP_MS) {
      this.#options.logger.warn('scheduler weights have expired; using the configured weights');
      this.#use(null);
    }
  }

  async #run(): Promise<void> {
    const { signal } = this.#stop;
    while (!signal.aborted) {
      if (this.#options.isWanted?.() !== false) await this.poll();
      await pause(this.#options.files().topic.topic.scheduler_get_scale_interval_s * 1_000, signal);
    }
  }

  /** Resolves to the weights, to null if the leading scheduler has none yet, or to an error message. */
  async #request({ leaving, signal }: { leaving: boolean; signal: AbortSignal }): Promise<AddrScale[] | string | null> {
    const { own, files, load, schedulers } = this.#options;
    const { info, scheduler } = files();
    const { topic_id } = info;
    if (scheduler.addrs.length === 0) return 'no scheduler is configured';
    const addr = { ip: own.ip, port: own.port, paxos_port: 0 };
    const request = { topic_id, addr, load_info: load(), process_id: this.#process_id, leaving };
    try {
      const { result, body } = await schedulers.call({
        route: `${topic_id}`,
        candidates: scheduler.addrs,
        service: 'scheduler',
        method: 'GetAddrScale',
        idempotent: true,
        redirectOf: () => null,
        timeout_ms: CALL_TIMEOUT_MS,
        signal,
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
    const before = fingerprint(this.#weights);
    this.#weights = weights;
    if (fingerprint(weights) !== before && !this.#stop.signal.aborted) this.#options.onChange();
  }
}

function fingerprint(weights: ReadonlyMap<string, number> | null): string {
  return weights === null ? '' : JSON.stringify([...weights].sort());
}
