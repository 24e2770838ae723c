/** The echo handler, which also says under which lock it ran. For the demonstration. */

import { underToken } from '../harness/lock_history.js';
import type { ConsumedItem, HandlerContext, HandlerResult } from '../src/ts/consumer/handler.js';
import echo from '../src/ts/consumer/handlers/echo.js';

export default function ownedEcho(item: ConsumedItem, context: HandlerContext): Promise<HandlerResult> {
  return underToken(context, () => echo(item, context));
}
