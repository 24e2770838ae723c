import type { Due } from '../../store_client/add_body.js';
import type { Choice, Selectable } from '../routing/selector.js';
import type { CallDeadline } from './call_deadline.js';
import { type Landed, Parcel, type SentItem } from './open_batch.js';
import type { EncodedItem, Placement } from './pending.js';

/** Answers a caller; a promise that rejects answers him with its error. */
export type Resolve = (placement: Placement | Promise<Placement>) => void;

/**
 * An item that is alone in its call, at its first try. Thousands may be on their way, and most are taken at once: so this is the only
 * object that such a call keeps, besides its promise. A view of the item's bytes would be another one.
 */
export class LoneItem extends Parcel implements SentItem, Selectable {
  readonly pub_id: number;
  readonly count: number;
  readonly uin: bigint;
  readonly due: Due | null;
  readonly #memory: ArrayBufferLike;
  readonly #memory_at: number;
  readonly length: number;
  /** In place of a `uin` that is 0. */
  readonly key: number;
  readonly choice: Choice;
  readonly sequence: number;
  readonly resolve: Resolve;
  readonly #onEnd: (item: LoneItem, landed: Landed | null, cause: unknown) => void;

  constructor(
    { pub_id, count, uin, bytes, due = null }: EncodedItem,
    key: number,
    choice: Choice,
    sequence: number,
    limit: CallDeadline,
    resolve: Resolve,
    onEnd: (item: LoneItem, landed: Landed | null, cause: unknown) => void,
  ) {
    super(limit);
    this.pub_id = pub_id;
    this.count = count;
    this.uin = uin;
    this.due = due;
    this.#memory = bytes.buffer;
    this.#memory_at = bytes.byteOffset;
    this.length = bytes.length;
    this.key = key;
    this.choice = choice;
    this.sequence = sequence;
    this.resolve = resolve;
    this.#onEnd = onEnd;
  }

  get size(): number {
    return 1;
  }

  get bytes(): Uint8Array {
    return new Uint8Array(this.#memory, this.#memory_at, this.length);
  }

  protected onEnd(landed: Landed | null, cause: unknown): void {
    this.#onEnd(this, landed, cause);
  }
}
