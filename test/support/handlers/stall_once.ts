import { existsSync, writeFileSync } from 'node:fs';
import type { ConsumedItem, HandlerContext, HandlerResult } from '../../../src/ts/consumer/handler.js';

/** If an item's text is the path of a missing file, creates the file and never finishes. Other items succeed. */
export default async function stallOnce(item: ConsumedItem, context: HandlerContext): Promise<HandlerResult> {
  const text = Buffer.from(item.buffer).toString();
  if (text.startsWith('/') && !existsSync(text)) {
    writeFileSync(text, '');
    context.log(`stalls ${process.pid}`);
    return await new Promise<never>(() => undefined);
  }
  context.log(`handled ${text}`);
  return 'OK';
}
