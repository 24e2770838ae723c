/**
 * A worker may have several channels at one partition, so that one of them waits while the lease of another commits. If
 * all of them stood in line, that worker would get more of a burst than a worker with a single channel. So only one
 * channel of a worker stands in line at each partition, and its spare channels stand by here.
 *
 * The worker's first channel enters the line at once, and keeps the time for which it has already waited. One microtask
 * after it has left the line, with an allotment or without, the oldest spare channel takes over. A channel that arrives
 * before that microtask becomes a spare too. A spare's wait counts from its promotion, so it enters at the end of the
 * line, and is not idle. Its entry starts a pass, in which it may get the messages that are left.
 *
 *   State of a spare  Event                                           Next state
 *   standing_by       The worker's channel in the line has left it    promoted: it enters the line
 *   standing_by       Its wait is cancelled                           withdrawn: it gets null
 *   promoted          Its wait is cancelled                           promoted: the line dismisses it, if it still waits
 *   withdrawn         Its wait is cancelled again                     withdrawn: nothing happens
 */
import type { Environment } from '../../../common/time/environment.js';
import type { QueueTarget } from '../../../protocol/messages.js';
import type { Allotment, Demand } from './allotments.js';

/** Ends a subscription's wait, with an allotment, or with null if the wait was cancelled or the store stops. */
export type OnAllotment = (allotment: Allotment | null) => void;

/** Puts a subscription in line, and returns the function that takes it out. `onAnswer` may run at once. */
type EnterLine = (target: QueueTarget, demand: Demand, since_ms: number, onAnswer: OnAllotment) => () => void;

interface Spare {
  state: 'standing_by' | 'promoted' | 'withdrawn';
  readonly target: QueueTarget;
  readonly demand: Demand;
  readonly onLeft: OnAllotment;
  /** Set at the promotion. */
  leaveLine: (() => void) | undefined;
}

/** Lets one of a worker's channels at each partition stand in line at a time. */
export class SpareChannels {
  readonly #environment: Environment;
  readonly #enterLine: EnterLine;
  /**
   * The spare channels by partition and worker, oldest first. A key exists while one of its channels is in line, and
   * until the microtask after that one has left.
   */
  readonly #spares = new Map<string, Set<Spare>>();
  #count = 0;

  constructor(environment: Environment, enterLine: EnterLine) {
    this.#environment = environment;
    this.#enterLine = enterLine;
  }

  /** The number of channels that stand by. */
  get count(): number {
    return this.#count;
  }

  /** Puts a channel in line now or later, and returns the function that cancels its wait. `onAnswer` runs once. */
  wait(target: QueueTarget, demand: Demand, since_ms: number, onAnswer: OnAllotment): () => void {
    const key = `${target.queue_id} ${demand.channel_of}`;
    const onLeft: OnAllotment = (allotment) => {
      onAnswer(allotment);
      // The line first finishes its pass, in which it serves the other workers.
      queueMicrotask(() => this.#promoteNext(key));
    };
    const spares = this.#spares.get(key);
    if (spares === undefined) {
      this.#spares.set(key, new Set());
      return this.#enterLine(target, demand, since_ms, onLeft);
    }
    const spare: Spare = { state: 'standing_by', target, demand, onLeft, leaveLine: undefined };
    spares.add(spare);
    this.#count += 1;
    return () => {
      if (spare.state !== 'standing_by') return spare.leaveLine?.();
      this.#remove(spares, spare, 'withdrawn');
      onAnswer(null);
    };
  }

  #promoteNext(key: string): void {
    const spares = this.#spares.get(key);
    const [next] = spares ?? [];
    if (spares === undefined || next === undefined) {
      this.#spares.delete(key);
      return;
    }
    this.#remove(spares, next, 'promoted');
    next.leaveLine = this.#enterLine(next.target, next.demand, this.#environment.monotonic_ms(), next.onLeft);
  }

  #remove(spares: Set<Spare>, spare: Spare, state: 'promoted' | 'withdrawn'): void {
    spare.state = state;
    spares.delete(spare);
    this.#count -= 1;
  }
}
