import { FrameKind } from '../../common/stream/stream_frames.js';
import type { FramePart } from '../../common/stream/stream_parts.js';
import { PAYLOADS } from '../../common/stream/stream_payloads.js';
import type { QueueEntry } from '../../protocol/messages.js';
import { checkSameQueue } from '../../protocol/queues/change_stamp.js';
import type { NewLeases } from '../../store_client/queues/receiving/received_messages.js';
import { type AttemptTimes, Exchange } from '../api/exchange.js';
import type { ReceiveInput } from '../api/receiving/receive.js';
import type { Call } from '../api/route.js';
import type { Traffic } from '../api/traffic.js';
import type { Handle, Handles } from './handles.js';

const NO_BYTES = Buffer.alloc(0);

/** What a reply says about its leases. proto/stream.proto explains the fields. */
export interface ReplyLeases {
  readonly waited_ms: number;
  readonly limit?: number | undefined;
  readonly channels?: number | undefined;
  readonly channel?: number | undefined;
  /** If set, the client must confirm the leases. */
  readonly confirm: (() => void) | undefined;
}

/** A call of the route for SUBSCRIBE. */
export type SubscribeCall = Call<{ queue: string }, unknown, ReceiveInput> & { readonly exchange: StreamExchange };

/** Serves one SUBSCRIBE. The stream creates it, and the route runs it once the call has been admitted. */
export interface SubscribeHandler {
  /** Takes the limit of a CREDIT. */
  raise(limit: number): void;
  /** Takes the number of channels that a CREDIT accepts. */
  acceptChannels(count: number): void;
  /** Resolves to the result of the last reply. */
  run(call: SubscribeCall): Promise<unknown>;
}

/** One call on a stream, or one delivery of a subscription. It is in flight until its reply has been written or lost. */
export class StreamExchange extends Exchange {
  readonly part: FramePart;
  readonly handles: Handles;
  /** Set for a call on a handle, whose queue the cache of the catalog may have forgotten. */
  queue_entry: QueueEntry | undefined;
  /** Set for a SUBSCRIBE. */
  subscription: SubscribeHandler | undefined;
  /** Set once a receive has leased messages. */
  leases: ReplyLeases | undefined;
  /** Is called once the reply has been written or lost. */
  onClosed: ((is_delivered: boolean) => void) | undefined;

  constructor(traffic: Traffic, part: FramePart, handles: Handles) {
    super(traffic, false);
    const { kind = 0, queue = '' } = part;
    this.part = part;
    this.queue = queue;
    this.handles = handles;
    // A pub answers SEND_RECORDS like SEND.
    this.payloads = PAYLOADS[kind === FrameKind.SEND_RECORDS ? FrameKind.SEND : kind];
  }

  /** The payload of the call. */
  get payload(): Buffer {
    return this.part.payload ?? NO_BYTES;
  }

  /** Admits a call on a handle, and counts its payload in the quota of its queue. Throws as `Handles.use` does. */
  useHandle(number: number, is_send: boolean): Handle {
    const handle = this.handles.use(number, is_send);
    this.queue_entry = handle.queue;
    this.queue = handle.queue.name;
    this.may_send = is_send;
    this.countBody(this.payload.length);
    return handle;
  }

  override noteLeases({ since_ms, confirm }: NewLeases): void {
    this.leases = { waited_ms: Math.max(0, Math.floor(since_ms - this.arrived_ms)), confirm };
  }

  async readBody(bytes_max: number): Promise<Buffer> {
    const { payload } = this;
    this.checkLength(payload.length, bytes_max);
    this.countBody(payload.length);
    return payload;
  }

  /** Only the age of a repetition counts, because a client of the previous release cannot correct its clock here. */
  override checkQueue(queue: QueueEntry): void {
    const { age_ms } = this.part;
    if (age_ms === undefined) super.checkQueue(queue);
    else checkSameQueue(queue, age_ms, this.now_ms);
  }

  protected override get times(): AttemptTimes {
    return this.part;
  }

  override close(is_delivered: boolean): void {
    super.close(is_delivered);
    this.onClosed?.(is_delivered);
  }
}
