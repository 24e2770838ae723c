/**
 * The context objects that handlers receive. Each handler call allocates one, so they must be cheap: one shared getter
 * creates `signal` on first use. The getter is an own property, so that `{ ...context }` copies the signal.
 */
import type { FencedQueue } from '../assigned_queue.js';
import type { BatchContext, ConsumedItem, DeliveryContext, HandlerContext } from '../handler.js';
import type { HandlerRun } from './handler_run.js';

type ContextLog = DeliveryContext['log'];

const RUN = Symbol('run');

const SIGNAL_PROPERTY = {
  enumerable: true,
  configurable: true,
  get(this: { readonly [RUN]: HandlerRun }): AbortSignal {
    return this[RUN].signal;
  },
};

class RunContext implements DeliveryContext {
  readonly topic_id: number;
  readonly consumer_group_id: number;
  readonly store_id: number;
  readonly queue_id: number;
  readonly fence_token: bigint;
  readonly deadline_at_ms: number;
  declare readonly signal: AbortSignal;
  readonly log: ContextLog;
  readonly [RUN]: HandlerRun;

  constructor(topic_id: number, queue: FencedQueue, run: HandlerRun, log: ContextLog) {
    this.topic_id = topic_id;
    this.consumer_group_id = queue.consumer_group_id;
    this.store_id = queue.store_id;
    this.queue_id = queue.queue_id;
    this.fence_token = queue.fence_token;
    this.deadline_at_ms = run.deadline_at_ms;
    this.log = log;
    this[RUN] = run;
    Object.defineProperty(this, 'signal', SIGNAL_PROPERTY);
  }
}

/** The context of a single-item handler. */
export class SingleContext extends RunContext implements HandlerContext {
  readonly cursor_id: bigint;
  readonly attempt: number;
  readonly updateBuffer: (buffer: Uint8Array) => void;

  constructor(
    { topic_id, cursor_id }: ConsumedItem,
    attempt: number,
    queue: FencedQueue,
    run: HandlerRun,
    log: ContextLog,
    updateBuffer: BatchContext['updateBuffer'],
  ) {
    super(topic_id, queue, run, log);
    this.cursor_id = cursor_id;
    this.attempt = attempt;
    this.updateBuffer = updateBuffer.bind(undefined, 0);
  }
}

/** The context of a batch handler. */
export class BatchHandlerContext extends RunContext implements BatchContext {
  readonly updateBuffer: BatchContext['updateBuffer'];

  constructor(
    topic_id: number,
    queue: FencedQueue,
    run: HandlerRun,
    log: ContextLog,
    updateBuffer: BatchContext['updateBuffer'],
  ) {
    super(topic_id, queue, run, log);
    this.updateBuffer = updateBuffer;
  }
}
