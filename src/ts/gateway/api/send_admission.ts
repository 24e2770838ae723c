/**
 * Lets sends wait in the gateway while their stores are busy, and refuses them by their queueing delay. A send that waits
 * here has a known outcome and delays no worker. Once a master has proposed it, neither holds.
 */
import { CongestionWindow, type Flight } from '../../common/congestion_window.js';
import type { Environment } from '../../common/environment.js';
import { TIMEOUT_MS, type WaitingCaller } from '../../store_client/queues/connection.js';

/** A queue has about as many bytes in flight as its stores confirm in this time. */
const TARGET_MS = 250;
/** The queues with sends in progress share the first number of bytes beyond that, and each gets at least the second. */
const EXTRA_BYTES = { shared: 1024 * 1024, min: 64 * 1024 } as const;
/** The longest queueing delay of a burst, and that of a queue which has lately had to refuse sends. */
const DELAY_MS_MAX = { burst: 10_000, overload: 1_000 } as const;
/** The shorter delay applies to the sends that arrive this soon after a refusal. */
const OVERLOAD_MS = 3_000;
/** A pause between two replies of the stores adds at most this to the delay, because a failover is no overload. */
const PAUSE_MS_MAX = 1_000;
/** A refusal must reach the caller in time, so a send waits for only this share of the caller's time. */
const WAIT_SHARE = 0.9;

/** A send that has its turn. Pass it to `SendAdmission.end`. */
export interface AdmittedSend {
  readonly sends: QueueSends;
  readonly flight: Flight;
}

interface WaitingSend {
  readonly bytes: number;
  readonly caller: WaitingCaller;
  /** The queue's `busy_ms` when the send arrived. */
  readonly arrived_ms: number;
  readonly delay_ms_max: number;
  readonly resolve: (admitted: AdmittedSend | null) => void;
  readonly cancelTimer: () => void;
}

/** The sends in progress to one queue. */
interface QueueSends {
  readonly queue: string;
  readonly window: CongestionWindow;
  /** Oldest first. */
  readonly waiting: Set<WaitingSend>;
  /** The clock of queueing delays. It advances with each reply, and so stops during an outage. */
  busy_ms: number;
  /** By `busy_ms`. */
  overloaded_until_ms: number;
  /** By the monotonic clock. */
  replied_ms: number;
}

/** Admits the sends of each queue in the order of their arrival. It keeps nothing for an idle queue. */
export class SendAdmission {
  readonly #clock: Pick<Environment, 'monotonic_ms' | 'after'>;
  readonly #queues = new Map<string, QueueSends>();

  constructor(clock: Pick<Environment, 'monotonic_ms' | 'after'>) {
    this.#clock = clock;
  }

  /** Admits a send of at least one byte. It returns a promise if the send must wait, which resolves to null for a refusal. */
  begin(queue: string, bytes: number, caller: WaitingCaller): AdmittedSend | Promise<AdmittedSend | null> {
    const now_ms = this.#clock.monotonic_ms();
    const sends = this.#queues.get(queue) ?? this.#add(queue, now_ms);
    if (sends.waiting.size === 0 && this.#hasRoom(sends)) return { sends, flight: sends.window.begin(bytes, now_ms) };
    return new Promise((resolve) => {
      const wait_ms = Math.max(0, Math.min(TIMEOUT_MS, WAIT_SHARE * caller.left_ms));
      const cancelTimer = this.#clock.after(wait_ms, () => refuse(sends, send));
      const delay_ms_max = sends.busy_ms < sends.overloaded_until_ms ? DELAY_MS_MAX.overload : DELAY_MS_MAX.burst;
      const send = { bytes, caller, arrived_ms: sends.busy_ms, delay_ms_max, resolve, cancelTimer };
      sends.waiting.add(send);
    });
  }

  /** Ends a send, and starts or refuses those that wait behind it. */
  end({ sends, flight }: AdmittedSend, has_failed = false): void {
    const { window, waiting } = sends;
    const now_ms = this.#clock.monotonic_ms();
    window.end(flight, has_failed ? 0 : flight.bytes, now_ms);
    if (!has_failed) {
      sends.busy_ms += Math.min(now_ms - sends.replied_ms, PAUSE_MS_MAX);
      sends.replied_ms = now_ms;
    }
    for (const send of waiting) {
      if (isTooLate(sends, send)) refuse(sends, send);
      else if (this.#hasRoom(sends)) endWait(sends, send, { sends, flight: window.begin(send.bytes, now_ms) });
      else break;
    }
    if (window.bytes === 0) this.#queues.delete(sends.queue);
  }

  #add(queue: string, now_ms: number): QueueSends {
    const window = new CongestionWindow(TARGET_MS, 0);
    const waiting = new Set<WaitingSend>();
    const sends = { queue, window, waiting, busy_ms: 0, overloaded_until_ms: 0, replied_ms: now_ms };
    this.#queues.set(queue, sends);
    return sends;
  }

  #hasRoom({ window }: QueueSends): boolean {
    return window.room(Math.max(EXTRA_BYTES.min, EXTRA_BYTES.shared / this.#queues.size)) > 0;
  }
}

/** Whether a send has waited too long, or its caller would no longer get the confirmation. */
function isTooLate({ window, busy_ms }: QueueSends, { caller, arrived_ms, delay_ms_max }: WaitingSend): boolean {
  const needed_ms = Math.min(1.5 * window.latency_ms, PAUSE_MS_MAX);
  return caller.is_gone || caller.left_ms < needed_ms || busy_ms - arrived_ms > delay_ms_max;
}

function refuse(sends: QueueSends, send: WaitingSend): void {
  // If the next sends waited as long as this one, each would get its turn just before its caller gives up.
  if (sends.busy_ms - send.arrived_ms > DELAY_MS_MAX.overload) sends.overloaded_until_ms = sends.busy_ms + OVERLOAD_MS;
  endWait(sends, send, null);
}

function endWait({ waiting }: QueueSends, send: WaitingSend, outcome: AdmittedSend | null): void {
  waiting.delete(send);
  send.cancelTimer();
  send.resolve(outcome);
}
