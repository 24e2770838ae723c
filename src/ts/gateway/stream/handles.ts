/** The handles of one stream. A handle stands for a queue whose name, group and rights a call has resolved. */
import { HANDLES_MAX } from '../../common/stream/stream_records.js';
import type { QueueEntry } from '../../protocol/messages.js';
import type { Caller } from '../api/operation.js';
import { ApiError, RateLimitError } from '../api/problem.js';
import type { GatewayContext } from '../api/route.js';

/** The estimated memory of a handle. */
const HANDLE_BYTES = 1024;

/** The right to send to one queue, or to acknowledge the messages of one of its groups. */
export interface Handle {
  /** No other handle of the stream ever has this number, so a late call cannot reach another queue. */
  readonly number: number;
  readonly queue: QueueEntry;
  /** 0 in a handle for sends. */
  readonly group_id: number;
  readonly caller: Caller;
  /** The placement of the queue's partitions when the handle was opened. */
  readonly epoch: number;
}

/** Opens, checks and closes the handles of one stream. */
export class Handles {
  readonly #context: GatewayContext;
  readonly #count: (bytes: number) => void;
  /** Oldest first. */
  readonly #by_number = new Map<number, Handle>();
  readonly #by_key = new Map<string, Handle>();
  #last_number = 0;

  /** `count` adds memory to the stream's, or removes it. */
  constructor(context: GatewayContext, count: (bytes: number) => void) {
    this.#context = context;
    this.#count = count;
  }

  /** Returns the handle of a queue or group for which the caller has just shown its right. */
  open(caller: Caller, queue: QueueEntry, group_id: number): Handle {
    const [key, epoch] = [keyOf({ queue, group_id }), this.#context.client.placementEpoch(queue)];
    const known = this.#by_key.get(key);
    if (known?.epoch === epoch) return known;
    const [oldest] = this.#by_number.size === HANDLES_MAX ? this.#by_number.values() : [];
    this.close(known ?? oldest);
    this.#last_number += 1;
    const handle = { number: this.#last_number, queue, group_id, caller, epoch };
    this.#by_number.set(handle.number, handle);
    this.#by_key.set(key, handle);
    this.#count(HANDLE_BYTES);
    return handle;
  }

  /** Admits a call that names a handle. Throws ApiError or QueueError, and then closes the handle unless it is only busy. */
  use(number: number, is_send: boolean): Handle {
    const { client, guard, traffic } = this.#context;
    const handle = this.#by_number.get(number);
    if (handle === undefined) throw closedHandle();
    if (is_send !== (handle.group_id === 0)) {
      throw new ApiError('invalid_request', `this handle is not for ${is_send ? 'sends' : 'acks'}`);
    }
    traffic.checkOpen();
    traffic.checkCapacity();
    try {
      guard.readmit(handle.caller);
      if (client.placementEpoch(handle.queue) !== handle.epoch) throw closedHandle();
    } catch (error) {
      if (!(error instanceof RateLimitError)) this.close(handle);
      throw error;
    }
    return handle;
  }

  /** The name of a handle's queue, unless the handle is closed. */
  queueOf(number: number): string | undefined {
    return this.#by_number.get(number)?.queue.name;
  }

  /** Closes a handle, unless it is closed already. */
  close(handle: Handle | undefined): void {
    if (handle === undefined || !this.#by_number.delete(handle.number)) return;
    this.#by_key.delete(keyOf(handle));
    this.#count(-HANDLE_BYTES);
  }
}

/** Makes the error for a call that has had no effect, and that its client should repeat with the queue's name. */
export function closedHandle(): ApiError {
  return new ApiError('handle_closed', 'the handle is closed: repeat the call with the name of the queue');
}

function keyOf({ queue, group_id }: Pick<Handle, 'queue' | 'group_id'>): string {
  return `${queue.cluster_id} ${queue.queue_uid} ${group_id}`;
}
