import type { Due } from '../../store_client/add_body.js';
import type { EncodedItem } from '../item.js';
import type { Destination } from '../routing/selector.js';
import type { CallDeadline } from './call_deadline.js';
import { type AppendResult, BatchEntry, type BatchItem } from './open_batch.js';
import type { EnqueueResult } from './pending.js';

/** Resolves the promise of an `enqueue` call. Passing a rejected promise fails the call. */
export type Resolve = (placement: EnqueueResult | Promise<EnqueueResult>) => void;

/**
 * The first attempt of an `enqueue` call with one item (see `Sender.sendSingle`). Thousands may be in flight, so this
 * is the only object that such a call retains besides its promise. It stores the buffer and offset of the item's bytes,
 * because a Uint8Array view would be another object.
 */
export class SingleSend extends BatchEntry implements BatchItem, EncodedItem {
  readonly pub_id: number;
  readonly count: number;
  readonly uin: bigint;
  readonly due: Due | null;
  readonly #buffer: ArrayBufferLike;
  readonly #offset: number;
  readonly length: number;
  /** The random routing key, used if `uin` is 0. */
  readonly key: number;
  readonly destination: Destination;
  readonly sequence: number;
  readonly resolve: Resolve;
  readonly #onEnd: (item: SingleSend, result: AppendResult | null, cause: unknown) => void;

  constructor(
    { pub_id, count, uin, bytes, due = null }: EncodedItem,
    key: number,
    destination: Destination,
    sequence: number,
    deadline: CallDeadline,
    resolve: Resolve,
    onEnd: (item: SingleSend, result: AppendResult | null, cause: unknown) => void,
  ) {
    super(deadline);
    this.pub_id = pub_id;
    this.count = count;
    this.uin = uin;
    this.due = due;
    this.#buffer = bytes.buffer;
    this.#offset = bytes.byteOffset;
    this.length = bytes.length;
    this.key = key;
    this.destination = destination;
    this.sequence = sequence;
    this.resolve = resolve;
    this.#onEnd = onEnd;
  }

  get size(): number {
    return 1;
  }

  get bytes(): Uint8Array {
    return new Uint8Array(this.#buffer, this.#offset, this.length);
  }

  protected onEnd(result: AppendResult | null, cause: unknown): void {
    this.#onEnd(this, result, cause);
  }
}
