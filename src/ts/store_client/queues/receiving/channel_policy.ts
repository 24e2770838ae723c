import { CHANNELS_MAX } from '../../../common/stream/stream_channels.js';
import type { Environment } from '../../../common/time/environment.js';
import type { QueueEntry } from '../../../protocol/messages.js';
import { BURST_MS } from '../../../protocol/queues/limits.js';

/** Partitions get more than one channel each within these limits. A spare channel waits while another one commits. */
const SPARE_LIMITS = { per_partition_max: 4, total_max: 12 };
/** Channels open this long after a delivery, so that they do not take the other workers' allotments of its burst. */
export const OPENING_DELAY_MS = BURST_MS;
/** Above this many messages per `OPENING_DELAY_MS`, large batches save more time than channels do. */
const MESSAGES_MAX = 200;
/** How long channels stay closed after they were refused, or a partition has failed to answer. */
const SUSPENSION_MS = 10_000;

/** The number of channels for a worker with this much credit, or 0 if it must make one receive at a time. */
export function channelCount({ partitions, pub_id }: QueueEntry, credit: number): number {
  const { length } = partitions;
  // A pub may gain partitions.
  if (pub_id !== 0 || length > Math.min(credit, CHANNELS_MAX) || credit < 2) return 0;
  const each = Math.floor(Math.min(credit, SPARE_LIMITS.total_max) / length);
  return length * Math.max(1, Math.min(each, SPARE_LIMITS.per_partition_max));
}

/** Decides when a subscription uses channels: while messages arrive at a moderate rate, and its worker keeps up. */
export class ChannelPolicy {
  readonly #environment: Environment;
  #open_at_ms = Number.POSITIVE_INFINITY;
  #suspended_until_ms = 0;
  /** The end of the current interval, and the messages that were delivered in it. */
  #interval_end_ms = 0;
  #messages = 0;

  constructor(environment: Environment) {
    this.#environment = environment;
  }

  /** The time until the channels should open. It is Infinity if that takes a further delivery. */
  get delay_ms(): number {
    return Math.max(0, Math.ceil(this.#open_at_ms - this.#environment.monotonic_ms()));
  }

  /** Records a delivery, and returns whether channels suit the traffic. */
  noteDelivery(count: number, has_backlog: boolean): boolean {
    const now_ms = this.#environment.monotonic_ms();
    if (now_ms >= this.#interval_end_ms) {
      this.#interval_end_ms = now_ms + OPENING_DELAY_MS;
      this.#messages = 0;
    }
    this.#messages += count;
    const is_suitable = !has_backlog && this.#messages <= MESSAGES_MAX && now_ms >= this.#suspended_until_ms;
    if (is_suitable) this.#open_at_ms = Math.min(this.#open_at_ms, now_ms + OPENING_DELAY_MS);
    else this.reset();
    return is_suitable;
  }

  /** Keeps the channels closed until a further delivery. */
  reset(): void {
    this.#open_at_ms = Number.POSITIVE_INFINITY;
  }

  /** Ignores the deliveries of the next seconds. */
  suspend(): void {
    this.#suspended_until_ms = this.#environment.monotonic_ms() + SUSPENSION_MS;
  }
}
