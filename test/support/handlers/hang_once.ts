import { existsSync, writeFileSync } from 'node:fs';
import type { ConsumedItem, HandlerContext, HandlerResult } from '../../../src/ts/consumer/handler.js';

/**
 * Logs each delivery with the process id. The item `hang` never finishes its first attempt, and ignores its signal. The
 * item `spin <path>` creates that file and blocks the event loop forever, unless the file already exists. Other items
 * succeed.
 */
export default async function hangOnce(item: ConsumedItem, context: HandlerContext): Promise<HandlerResult> {
  const text = Buffer.from(item.buffer).toString();
  context.log(`process ${process.pid} gets ${text} attempt ${context.attempt}`);
  if (text === 'hang' && context.attempt === 1) return await new Promise<never>(() => undefined);
  const path = text.startsWith('spin ') ? text.slice(5) : null;
  if (path !== null && !existsSync(path)) {
    writeFileSync(path, '');
    while (existsSync(path));
  }
  return 'OK';
}
