import { withTokenTrace } from '../harness/lock_history.js';
import type { ConsumedItem, HandlerContext, HandlerResult } from '../src/ts/consumer/handler.js';
import echo from '../src/ts/consumer/handlers/echo.js';

/** A handler for the `--full` demo. It prints the item, and the fencing token of the lock on the item's queue. */
export default function ownedEcho(item: ConsumedItem, context: HandlerContext): Promise<HandlerResult> {
  return withTokenTrace(context, () => echo(item, context));
}
