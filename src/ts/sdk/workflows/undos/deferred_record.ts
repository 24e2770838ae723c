/**
 * Lets the record of a step with an undo share one request with the start record of the next step, which would otherwise
 * double a workflow's writes. The handler gets the value at once, and the request leaves at the end of that turn. No other
 * request, action or settlement of the message passes it, so a crash in between is like one just before the record.
 */
import { asPhxQueueError } from '../../base/errors.js';
import type { Lease } from '../../leases/lease.js';
import type { Execution } from '../execution.js';
import type { WriteReply } from '../journal_writer.js';
import type { StepRecord } from '../run_step.js';

/** The server takes a value of this size even on a full disk, so the handler can rely on it. */
const VALUE_BYTES_MAX = 1024;

/** The one record that a run may have deferred. */
export class DeferredRecord {
  readonly #execution: Execution;
  readonly #lease: Lease;
  /** The request, until it has left. */
  #unsent: { begin: object | undefined; readonly reply: Promise<WriteReply> } | undefined;

  constructor(execution: Execution, lease: Lease) {
    this.#execution = execution;
    this.#lease = lease;
  }

  /** Resolves once the request has ended, if there is one. The run has stopped by then if the request has failed. */
  get ended(): Promise<void> | undefined {
    return this.#lease.handler.deferred_record;
  }

  /** Takes a record if its place in the journal is certain, and returns the reply that the server will give. */
  defer(record: StepRecord): WriteReply | undefined {
    const { journal, writer, has_one_call } = this.#execution;
    const { abort_reason, settlement, may_ack } = this.#lease;
    if (!has_one_call || writer.is_busy || (abort_reason ?? settlement) !== undefined || !may_ack) return undefined;
    if (Buffer.byteLength(record.value ?? '') > VALUE_BYTES_MAX) return undefined;
    const reply = writer.writeAlone('deferred', () => {
      const begin = this.#unsent?.begin;
      this.#unsent = undefined;
      return { begin, ...record };
    });
    this.#unsent = { begin: undefined, reply };
    this.#lease.handler.deferred_record = this.#follow(reply);
    return { value: record.value, index: journal.size };
  }

  /** Adds a start record to the request, if that has neither left nor got one. */
  share(begin: object): Promise<WriteReply> | undefined {
    const unsent = this.#unsent;
    if (unsent === undefined || unsent.begin !== undefined) return undefined;
    unsent.begin = begin;
    return unsent.reply.catch((error: unknown) => {
      throw this.#execution.stop.error ?? error;
    });
  }

  async #follow(reply: Promise<WriteReply>): Promise<void> {
    try {
      await reply;
    } catch (error) {
      // The handler has got the value, so no later step may be recorded without it.
      if (this.#lease.abort_reason === undefined) this.#execution.stop.fail(asPhxQueueError(error));
    }
    this.#lease.handler.deferred_record = undefined;
  }
}
