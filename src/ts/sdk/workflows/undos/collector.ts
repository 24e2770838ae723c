/** Collects the undos that a handler declares. A journal cannot store a function, so each run gets them from the calls. */
import { pause } from '../../base/waiting.js';
import type { Lease, Settlement } from '../../leases/lease.js';
import type { Declaration } from './declaration.js';

/** How long an undo may stay missing after the handler has ended or blocked. Another branch may still be doing I/O. */
const PATIENCE_MS = 3_000;

/** A step whose undo the handler has declared. */
export interface Collected {
  readonly declaration: Declaration;
  /** Converts the step's recorded value. */
  readonly read: (text?: string) => unknown;
}

/** A release, a postponement, or a nack without `dead`. */
export interface Retry {
  readonly action: 'release' | 'nack';
  readonly fields: object | undefined;
}

/** The undos of one run. */
export class Collector {
  /** The settlement with which the handler has asked for another run while its workflow was being undone. */
  retry: Retry | undefined;
  readonly #lease: Lease;
  readonly #steps = new Map<string, Collected>();
  /** Fires at the handler's next call. */
  #next_call: AbortController | undefined;

  constructor(lease: Lease) {
    this.#lease = lease;
  }

  /** Keeps the undo of a call, whether or not the step is recorded. A second use of a name is invalid, and does not count. */
  add(name: string, declaration: Declaration, read: Collected['read']): void {
    if (!this.#steps.has(name)) this.#steps.set(name, { declaration, read });
  }

  /** Notes a call in a run that only collects. The worker stops waiting for a handler that makes an unrecorded one. */
  noteCall(is_recorded: boolean): void {
    this.#next_call?.abort();
    // The worker gets the handler's promise only after the handler's first `await`.
    if (!is_recorded) queueMicrotask(() => this.#lease.handler.onSuspended?.(undefined));
  }

  /** Takes a settlement that the handler has called in such a run. An ack would only bring the message back. */
  noteSettlement(action: Settlement, fields: object | undefined): void {
    if (action !== 'ack' && Object(fields).dead !== true) this.retry ??= { action, fields };
  }

  /** Resolves to a step's undo, or to undefined if the handler has made no call for a while, or has given the message back. */
  async find(name: string): Promise<Collected | undefined> {
    const { loss_signal, handler } = this.#lease;
    while (!this.#steps.has(name) && this.retry === undefined) {
      const next_call = new AbortController();
      this.#next_call = next_call;
      handler.step_clock?.stop();
      await pause(PATIENCE_MS, next_call.signal, loss_signal);
      handler.step_clock?.restart();
      if (!next_call.signal.aborted) break;
    }
    return this.#steps.get(name);
  }
}
