import type { StoreConfig } from '../../config/global_config.js';
import { assert } from '../../errors.js';
import { RetCode } from '../../protocol/ret_code.js';
import type { Due } from '../../store_client/add_body.js';
import { EnqueueError } from '../../store_client/enqueue_error.js';
import type { Choice, Selectable } from '../routing/selector.js';
import type { SentItem } from './open_batch.js';

/** An item as it is sent: what decides where it goes, and its bytes as a QItem. */
export interface EncodedItem extends Selectable {
  readonly bytes: Uint8Array;
  /** Null or left out: now. */
  readonly due?: Due | null;
}

/** Where an item was put. */
export interface Placement {
  readonly store_id: number;
  readonly queue_id: number;
  /**
   * The item's place in its queue. 2^64-1 if the queue's configuration says to drop everything, and for an item that is due later:
   * it gets its place then. A store of the C++ original gives all items of a batch the same cursor.
   */
  readonly cursor: bigint;
}

/** What became of one item: where it was put, or why not. */
export type SendResult =
  | { readonly placement: Placement; readonly error?: undefined }
  | { readonly placement?: undefined; readonly error: EnqueueError };

/** An item on its way. */
export class Pending implements SentItem, Selectable {
  readonly pub_id: number;
  readonly count: number;
  readonly uin: bigint;
  /** In place of a `uin` that is 0. */
  readonly key: number;
  readonly bytes: Uint8Array;
  readonly due: Due | null;
  /** The stores that retries of this round have to do without; null: none yet. */
  tried: Set<StoreConfig> | null = null;
  placement: Placement | undefined;
  error: EnqueueError | undefined;
  /** The error that says whether to try again: its own, or that of an item in front of it. */
  decisive: EnqueueError | undefined;
  maybe_sent = false;
  /** Where it has to stay, because it, or an item in front of it, may be there already; the store takes it once only. */
  pinned: Choice | undefined;
  /** Its number in the queue `sequence_of`; 0: none. */
  sequence = 0;
  sequence_of = '';
  /** Trying again is in vain. */
  final = false;

  constructor({ pub_id, count, uin, bytes, due = null }: EncodedItem, key: number) {
    this.pub_id = pub_id;
    this.count = count;
    this.uin = uin;
    this.key = key;
    this.bytes = bytes;
    this.due = due;
  }

  get length(): number {
    return this.bytes.length;
  }

  /** Its first try was made. */
  sent(choice: Choice, sequence: number): void {
    this.tried = new Set([choice.store]);
    this.sequence = sequence;
    if (sequence !== 0) this.sequence_of = choice.key;
  }

  fail(error: EnqueueError, decisive = error): void {
    this.error = error;
    this.decisive = decisive;
    this.maybe_sent ||= error.outcome_unknown;
  }

  place(placement: Placement): void {
    this.placement = placement;
    this.error = undefined;
    this.decisive = undefined;
  }

  /** The store took it at some time, or gave it up for lost: it does not know any more. */
  forgotten(): void {
    const message = 'the store remembers this item no longer, and cannot tell whether it has it';
    this.fail(new EnqueueError(RetCode.PROPOSE, message, { outcome_unknown: true }));
    this.final = true;
  }

  result(): SendResult {
    if (this.placement !== undefined) return { placement: this.placement };
    assert(this.error !== undefined, 'an item was placed or has failed');
    return { error: this.maybe_sent ? this.error.withOutcomeUnknown() : this.error };
  }
}
