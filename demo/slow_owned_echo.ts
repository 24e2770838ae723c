/** The same on a machine that has too much to do: each item takes a while. For the demonstration. */
import { setTimeout as delay } from 'node:timers/promises';
import { underToken } from '../harness/lock_history.js';
import type { ConsumedItem, HandlerContext, HandlerResult } from '../src/ts/consumer/handler.js';
import echo from '../src/ts/consumer/handlers/echo.js';

const TAKES_MS = 400;

export default function slowOwnedEcho(item: ConsumedItem, context: HandlerContext): Promise<HandlerResult> {
  return underToken(context, async () => {
    await delay(TAKES_MS, undefined, { signal: context.signal });
    return echo(item, context);
  });
}
