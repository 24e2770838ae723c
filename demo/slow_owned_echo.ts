import { setTimeout as delay } from 'node:timers/promises';
import { withTokenTrace } from '../harness/lock_history.js';
import type { ConsumedItem, HandlerContext, HandlerResult } from '../src/ts/consumer/handler.js';
import echo from '../src/ts/consumer/handlers/echo.js';

const DELAY_MS = 400;

/**
 * The handler that overloads one consumer in the `--full` demo. After a delay it prints the item, and the fencing token
 * of the lock on the item's queue.
 */
export default function slowOwnedEcho(item: ConsumedItem, context: HandlerContext): Promise<HandlerResult> {
  return withTokenTrace(context, async () => {
    await delay(DELAY_MS, undefined, { signal: context.signal });
    return echo(item, context);
  });
}
