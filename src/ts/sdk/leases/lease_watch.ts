/** Asks the server to report at once when a running handler's lease is revoked or its message is aborted. */
import { now, startTimer } from '../base/clock.js';
import { BATCH_MESSAGES_MAX } from '../base/limits.js';
import type { Transport } from '../transport/transport.js';
import type { Lease } from './lease.js';

/** The watch is brought up to date this often, so a handler that ends sooner costs no call. */
const UPDATE_MS = 50;
/** The pause after a failure. The extensions of the leases bring the notices meanwhile. */
const RETRY_MS = 1_000;

/** The positions of receipts in the call. */
interface Notices {
  readonly revoked?: readonly number[];
  readonly aborted?: readonly number[];
}

/** One call on the stream watches the leases of a queue whose handlers use their `signal`, or that are kept for long. */
export class LeaseWatch {
  readonly #transport: Transport;
  readonly #queue: string;
  readonly #leases = new Set<Lease>();
  /** The call in progress, and the leases that it names. */
  #call: { readonly ending: AbortController; readonly leases: ReadonlySet<Lease> } | undefined;
  /** Takes the leases that do not fit into this watch's call. */
  #overflow: LeaseWatch | undefined;
  #retry_at_ms = 0;
  #is_scheduled = false;

  constructor(transport: Transport, queue: string) {
    this.#transport = transport;
    this.#queue = queue;
  }

  /** Watches a lease until it ends or gets a notice. */
  add(lease: Lease): void {
    if (this.has(lease)) return;
    if (this.#leases.size < BATCH_MESSAGES_MAX) {
      this.#leases.add(lease);
      this.#schedule();
    } else {
      this.#overflow ??= new LeaseWatch(this.#transport, this.#queue);
      this.#overflow.add(lease);
    }
  }

  /** Whether this watch or its overflow has the lease. */
  has(lease: Lease): boolean {
    return this.#leases.has(lease) || this.#overflow?.has(lease) === true;
  }

  #schedule(): void {
    if (!this.#is_scheduled) startTimer(() => this.#update(), UPDATE_MS)?.unref();
    this.#is_scheduled = true;
  }

  #update(): void {
    this.#is_scheduled = false;
    for (const lease of this.#leases) {
      const has_ended = lease.settlement !== undefined || lease.until_ms < now();
      if (has_ended || (lease.abort_reason ?? lease.abort_request) !== undefined) this.#leases.delete(lease);
    }
    const wanted = [...this.#leases];
    if (wanted.length > 0) this.#schedule();
    if (wanted.length > 0 && wanted.every((lease) => this.#call?.leases.has(lease))) return;
    this.#call?.ending.abort();
    this.#call = undefined;
    if (wanted.length > 0 && now() >= this.#retry_at_ms) void this.#watch(wanted);
  }

  async #watch(leases: readonly Lease[]): Promise<void> {
    const call = { ending: new AbortController(), leases: new Set(leases) };
    this.#call = call;
    const receipts = leases.map(({ json }) => json.receipt);
    const reply = await this.#transport.watch<Notices>(this.#queue, { receipts }, call.ending.signal);
    for (const position of reply?.revoked ?? []) leases[position]?.notify('revoked');
    for (const position of reply?.aborted ?? []) leases[position]?.notify('abort_requested');
    if (this.#call !== call) return;
    this.#call = undefined;
    if (reply?.revoked === undefined && reply?.aborted === undefined) this.#retry_at_ms = now() + RETRY_MS;
  }
}
