/** The choices of a stream worker, which differ between the simulators. */
import type { ChannelObserver } from './channels.js';
import type { Client } from './clients.js';
import type { Receive } from './history.js';
import { anyQueue, type QueueSpec } from './queues.js';

/** How long a worker stays with one queue and group. */
const STAY_MEAN_MS = 700;
/** The probability that a gateway shares the process of the master. */
const BESIDE_MASTER_CHANCE = 0.7;
/** Channels need spare slots and a subscription that lasts, so some workers have both. */
const LARGE_WORKER = { chance: 0.4, slots: 48, stay_ms: 2_000 };
const HEAVY_FAULTS: StreamFaults = { loss: 0.12, acceptance_loss: 0.12, delay: 0.15, stall: 0 };

/** The probabilities of the faults of one frame. */
export interface StreamFaults {
  readonly loss: number;
  /** Replaces `loss` for the frame that accepts channels. */
  readonly acceptance_loss: number;
  readonly delay: number;
  /** The gateway has to wait until its delivery has left. */
  readonly stall: number;
}

/** The parameters of one stream. */
export interface StreamPlan {
  /** The first limit. The worker offers its other slots one by one. */
  readonly max: number;
  readonly is_beside_master: boolean;
  readonly stay_ms: number;
  /** When the worker itself sends a few messages. */
  readonly trickles_ms: readonly number[];
  readonly faults: StreamFaults;
}

/** The ways to end a stream at once. */
export interface OpenStream {
  cancel(): void;
  disconnect(): void;
}

/** The behaviour of one worker process. */
export interface StreamProfile {
  readonly slots: number;
  readonly channel_observer?: ChannelObserver;
  drawReceive(): Receive;
  drawStream(receive: Receive, free_slots: number, repeated: boolean): StreamPlan;
  onOpen?(request_id: string, stream: OpenStream): void;
}

/** Draws a worker that visits all queues, on streams that break often. */
export function drawMixedProfile({ world, history, random }: Client): StreamProfile {
  const is_large = random.chance(LARGE_WORKER.chance);
  return {
    slots: is_large ? LARGE_WORKER.slots : random.pick([1, 3, 8, 20]),
    drawReceive() {
      const queue = (random.chance(0.4) && history.queues.find(hasOnePartition)) || anyQueue(history.queues, random);
      const [per_key, lease_ms] = [is_large ? 1 : random.pick([1, 1, 3]), random.pick([150, 400, 800])];
      return { queue, group: queue.anyGroup(random), began_ms: history.now_ms, per_key, lease_ms };
    },
    drawStream({ queue, per_key }, free_slots, repeated) {
      const streams = world.random('streams');
      // Leases overlap only after the limit has risen.
      const max = !repeated && !is_large && per_key === 1 && hasOnePartition(queue) ? 1 : free_slots;
      const is_beside_master = !is_large && streams.chance(BESIDE_MASTER_CHANCE);
      const is_long = is_large && !repeated;
      const stay_ms = streams.wait(STAY_MEAN_MS) + (is_long ? LARGE_WORKER.stay_ms : 0);
      const trickles_ms = is_long ? [0, stay_ms / 4, stay_ms / 2] : [];
      // The last trickle meets the cancellation.
      if (max < free_slots) trickles_ms.push(0, Math.max(0, stay_ms - streams.wait(20)));
      return { max, is_beside_master, stay_ms, trickles_ms, faults: HEAVY_FAULTS };
    },
  };
}

/** Only such a queue keeps a subscription's credit at its master. */
function hasOnePartition({ settings }: QueueSpec): boolean {
  return settings.partitions === 1;
}
