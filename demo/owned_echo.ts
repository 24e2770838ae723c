import { withTokenTrace } from '../harness/lock_history.js';
import type { ConsumedItem, HandlerContext, HandlerResult } from '../src/ts/consumer/handler.js';
import echo from '../src/ts/consumer/handlers/echo.js';

/** The echo handler, which also prints the fencing token under which it ran. */
export default function ownedEcho(item: ConsumedItem, context: HandlerContext): Promise<HandlerResult> {
  return withTokenTrace(context, () => echo(item, context));
}
