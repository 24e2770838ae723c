import { setTimeout as delay } from 'node:timers/promises';
import { withTokenTrace } from '../harness/lock_history.js';
import type { ConsumedItem, HandlerContext, HandlerResult } from '../src/ts/consumer/handler.js';
import echo from '../src/ts/consumer/handlers/echo.js';

const DELAY_MS = 400;

/** The echo handler of an overloaded consumer: it is slow, and prints the fencing token under which it ran. */
export default function slowOwnedEcho(item: ConsumedItem, context: HandlerContext): Promise<HandlerResult> {
  return withTokenTrace(context, async () => {
    await delay(DELAY_MS, undefined, { signal: context.signal });
    return echo(item, context);
  });
}
