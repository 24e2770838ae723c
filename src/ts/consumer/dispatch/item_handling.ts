import { inspect } from 'node:util';
import { PhxError } from '../../errors.js';
import type { Decompression } from '../../protocol/compression.js';
import type { QItem } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import { type AssignedQueue, type FencedQueue, type Log, queueKey } from '../assigned_queue.js';
import { consumer_events, eventItem } from '../events.js';
import type { BatchHandlers, ConsumedItem, HandlerLimits, HandlerResult, Handlers } from '../handler.js';
import type { Tally } from '../stats.js';
import { attemptOf, consumedItem, type DeliveredItem } from './consumed_item.js';
import { ManyContext, SingleContext } from './contexts.js';
import { HandlerRun, type RunOutcome } from './handler_run.js';
import { openedItem, putBuffer } from './item_buffers.js';

const RESULTS: readonly unknown[] = ['OK', 'IGNORE', 'ERROR'] satisfies HandlerResult[];

/** What became of the items that one handler got together. */
export interface Handled {
  /** One for each item. */
  readonly results: readonly HandlerResult[];
  /** Of a handler that hangs: resolves when it ends after all. Its items count as failed already. */
  readonly hung: Promise<void> | null;
}

/** Results of one item: shared, as there are so many. */
const ALONE: Readonly<Record<HandlerResult, readonly HandlerResult[]>> = {
  OK: ['OK'],
  IGNORE: ['IGNORE'],
  ERROR: ['ERROR'],
};

/** Items that could be decompressed, and what their handler gets. */
interface OpenedItems {
  readonly items: readonly QItem[];
  readonly consumed: readonly ConsumedItem[];
}

export interface ItemHandlingOptions {
  readonly handlers: Handlers;
  readonly batch_handlers: BatchHandlers;
  readonly limits: HandlerLimits;
  readonly decompression: Decompression;
  readonly tally: Tally;
  readonly log: Log;
}

/** Finds the handler of items and calls it. */
export class ItemHandling {
  readonly #options: ItemHandlingOptions;
  readonly #logOfHandler = (line: string): void => this.#options.log('info', line);

  constructor(options: ItemHandlingOptions) {
    this.#options = options;
  }

  /** Whether items of this handle_id go to a batch handler. */
  inBatches(handle_id: number): boolean {
    return Object.hasOwn(this.#options.batch_handlers, handle_id);
  }

  /**
   * Handles items of one handle_id: several only if they go in batches. A handler that throws, one that returns
   * something else than results, one that hangs, and a missing one count as ERROR. Never rejects. Bytes that the handler
   * wants retries to have are put into the items.
   */
  handle(items: readonly QItem[], queue: FencedQueue, give_up: AbortSignal): Promise<Handled> {
    const { handle, handle_end } = consumer_events;
    if (handle.active) for (const item of items) handle.publish(eventItem(item, queue));
    const began_ms = handle_end.active ? performance.now() : 0;
    return new Promise((resolve) => {
      const run = new HandlerRun(this.#options.limits, give_up);
      const opened = this.#open(items, queue);
      const onOutcome = (outcome: RunOutcome): void => {
        const results = this.#resultsOf(outcome, opened.items, queue);
        const handled = {
          results: opened.items === items ? results : resultsAmong(items, opened.items, results),
          hung: outcome.kind === 'hung' ? outcome.ended : null,
        };
        this.#count(handled.results);
        if (handle_end.active) tellEnd(items, queue, handled, performance.now() - began_ms);
        resolve(handled);
      };
      if (opened.items.length === 0) onOutcome({ kind: 'returned', value: 'ERROR' });
      else void run.run(() => this.#call(opened, queue, run), onOutcome);
    });
  }

  /** An item that cannot be decompressed failed, whatever becomes of the others. */
  #open(items: readonly QItem[], queue: AssignedQueue): OpenedItems {
    const consumed = items.map((item) => this.#openOne(item, queue));
    if (consumed.every(isOpened)) return { items, consumed };
    return { items: items.filter((_, position) => consumed[position] !== null), consumed: consumed.filter(isOpened) };
  }

  #openOne(item: QItem, queue: AssignedQueue): ConsumedItem | null {
    try {
      return openedItem(item, this.#options.decompression);
    } catch (cause) {
      this.#complain([item], queue, `its buffer cannot be decompressed: ${summaryOf(cause)}`);
      return null;
    }
  }

  /** Calls the handler; what comes back is not looked at here. */
  #call({ items, consumed }: OpenedItems, queue: FencedQueue, run: HandlerRun): unknown {
    const { handlers, batch_handlers, decompression } = this.#options;
    const [first] = consumed;
    const handle_id = first?.handle_id ?? 0;
    const updateBuffer = (position: number, buffer: Uint8Array): void => {
      const item = items[position];
      if (item !== undefined) putBuffer(item, buffer, decompression);
    };
    const batch = batch_handlers[handle_id];
    if (batch !== undefined) {
      return batch(consumed, new ManyContext(first?.topic_id ?? 0, queue, run, this.#logOfHandler, updateBuffer));
    }
    const handler = handlers[handle_id];
    const [item] = items;
    if (handler === undefined || first === undefined || item === undefined) {
      throw new PhxError('CONFIG', `no handler for handle_id ${handle_id} (${RetCode.RANGE_HANDLE})`);
    }
    return handler(first, new SingleContext(first, attemptOf(item), queue, run, this.#logOfHandler, updateBuffer));
  }

  #count(results: readonly HandlerResult[]): void {
    const { tally } = this.#options;
    tally.count('handled', results.length);
    let errors = 0;
    for (const result of results) if (result === 'ERROR') errors += 1;
    if (errors > 0) tally.count('errors', errors);
  }

  #resultsOf(outcome: RunOutcome, items: readonly QItem[], queue: AssignedQueue): readonly HandlerResult[] {
    const all = (result: HandlerResult): readonly HandlerResult[] =>
      items.length === 1 ? ALONE[result] : items.map(() => result);
    switch (outcome.kind) {
      case 'returned': {
        const { value } = outcome;
        if (isResult(value)) return all(value);
        if (Array.isArray(value) && value.length === items.length && value.every(isResult)) return value;
        this.#complain(items, queue, `the handler returned ${inspect(value)} instead of OK, IGNORE or ERROR`);
        return all('ERROR');
      }
      case 'thrown': {
        const { cause } = outcome;
        this.#complain(items, queue, summaryOf(cause), reasonOf(cause));
        return all('ERROR');
      }
      case 'hung': {
        const { deadline_ms, grace_ms } = this.#options.limits;
        this.#complain(items, queue, `the handler hangs: ${deadline_ms} ms and ${grace_ms} ms of grace are over`);
        return all('ERROR');
      }
    }
  }

  /** Logs `reason`, and keeps the shorter `summary` for the items' dead letters. */
  #complain(items: readonly DeliveredItem[], queue: AssignedQueue, summary: string, reason = summary): void {
    for (const item of items) {
      item.failure = summary;
      const { handle_id, uin } = consumedItem(item);
      const name = `handle_id ${handle_id} uin ${uin} pub_id ${item.pub_id} count ${item.count}`;
      this.#options.log('error', `item ${item.cursor_id} of queue ${queueKey(queue)}, ${name}, failed: ${reason}`);
    }
  }
}

/** Of all items, where some did not get to their handler. */
function resultsAmong(
  items: readonly QItem[],
  handled: readonly QItem[],
  results: readonly HandlerResult[],
): readonly HandlerResult[] {
  const by_item = new Map(handled.map((item, position) => [item, results[position]]));
  return items.map((item) => by_item.get(item) ?? 'ERROR');
}

function tellEnd(items: readonly QItem[], queue: AssignedQueue, { results, hung }: Handled, elapsed_ms: number): void {
  for (const [position, item] of items.entries()) {
    const result = results[position] ?? 'ERROR';
    consumer_events.handle_end.publish({ elapsed_ms, hung: hung !== null, result, ...eventItem(item, queue) });
  }
}

function isOpened(consumed: ConsumedItem | null): consumed is ConsumedItem {
  return consumed !== null;
}

function reasonOf(cause: unknown): string {
  if (cause instanceof PhxError) return cause.message;
  return cause instanceof Error ? (cause.stack ?? cause.message) : inspect(cause);
}

function summaryOf(cause: unknown): string {
  if (cause instanceof PhxError) return cause.message;
  return cause instanceof Error ? `${cause.name}: ${cause.message}` : inspect(cause);
}

function isResult(value: unknown): value is HandlerResult {
  return RESULTS.includes(value);
}
