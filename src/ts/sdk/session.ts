/** The state that all queues and workers of one client share. */
import { randomUUID } from 'node:crypto';
import type { Logger } from '../common/logger.js';
import { abortError, closedError } from './errors.js';
import { QueueLink, type ReceiveRequest, releaseAll } from './link.js';
import type { RequestOptions, Transport } from './transport/transport.js';
import { ConditionVariable, onAbort } from './waiting.js';
import { Isolation } from './working/isolation.js';
import type { Lease } from './working/lease.js';
import type { CloseOptions, Worker } from './working/worker_options.js';

/** The number of remembered leases from which the ended ones are forgotten. */
const LEASES_CLEANUP_MIN = 1_024;

/** Returns a name under which a receiver counts among its group's `workers`. */
export function newWorkerName(): string {
  return randomUUID();
}

/** Owns a client's connections, and closes its parts in an order that loses nothing. */
export class Session {
  readonly logger: Logger;
  readonly isolation = new Isolation();
  readonly workers = new Set<Worker>();
  readonly #transport: Transport;
  readonly #links = new Map<string, QueueLink>();
  readonly #name = newWorkerName();
  readonly #changes = new ConditionVariable();
  /** The calls of `receive` in progress. */
  readonly #receives = new Set<AbortController>();
  /** The leases that `receive` has returned, which `close` releases unless they have ended. */
  #leases: Lease[] = [];
  #cleanup_at = LEASES_CLEANUP_MIN;
  #requests = 0;
  #closing: Promise<void> | undefined;
  #is_closed = false;

  constructor(transport: Transport, logger: Logger) {
    this.#transport = transport;
    this.logger = logger;
  }

  /** Throws `closed` once `close` has been called. */
  checkNotClosing(): void {
    if (this.#closing !== undefined) throw closedError();
  }

  /** Returns the link to a queue. It works until the workers have stopped, because their handlers may still send. */
  link(queue: string): QueueLink {
    if (this.#is_closed) throw closedError();
    let link = this.#links.get(queue);
    if (link === undefined) {
      link = new QueueLink(this.#transport, queue);
      this.#links.set(queue, link);
    }
    return link;
  }

  /** Makes a request that `close` waits for. */
  async request<Reply = object>(method: string, path: string, options?: RequestOptions): Promise<Reply> {
    if (this.#is_closed) throw closedError();
    this.#requests += 1;
    try {
      return await this.#transport.request<Reply>(method, path, options);
    } finally {
      this.#requests -= 1;
      this.#changes.notify();
    }
  }

  /** Leases messages for a caller that settles them itself. */
  async receive(queue: string, request: Omit<ReceiveRequest, 'worker'>, signal?: AbortSignal): Promise<Lease[]> {
    if (signal?.aborted) throw abortError(signal);
    const link = this.link(queue);
    const poll = new AbortController();
    const forgetSignal = signal && onAbort(signal, () => poll.abort(signal.reason));
    this.#receives.add(poll);
    try {
      const leases = await link.receive({ worker: this.#name, ...request }, poll.signal);
      this.#remember(leases);
      return leases;
    } catch (error) {
      throw this.#is_closed && poll.signal.aborted ? closedError() : error;
    } finally {
      forgetSignal?.();
      this.#receives.delete(poll);
      this.#changes.notify();
    }
  }

  /** See `Client.close`. A later call can set a shorter `timeoutMs`. */
  close(options?: CloseOptions): Promise<void> {
    const stopped = Promise.all([...this.workers].map((worker) => worker.close(options)));
    this.#closing ??= stopped.then(() => this.#finish());
    return this.#closing;
  }

  async #finish(): Promise<void> {
    this.#is_closed = true;
    for (const poll of this.#receives) poll.abort();
    await this.#changes.until(() => this.#receives.size === 0 && this.#requests === 0);
    await releaseAll(this.#leases.filter(isOpen));
    await Promise.all([...this.#links.values()].map((link) => link.drain()));
    this.#transport.close();
  }

  #remember(leases: readonly Lease[]): void {
    this.#leases.push(...leases);
    if (this.#leases.length < this.#cleanup_at) return;
    this.#leases = this.#leases.filter(isOpen);
    this.#cleanup_at = Math.max(LEASES_CLEANUP_MIN, 2 * this.#leases.length);
  }
}

function isOpen({ settlement, until_ms }: Lease): boolean {
  return settlement === undefined && until_ms > performance.now();
}
