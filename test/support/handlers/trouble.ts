import type { ConsumedItem, HandlerContext, HandlerResult } from '../../../src/ts/consumer/handler.js';

/** Fails every item, except that the item `hang` never finishes. */
export default async function trouble(item: ConsumedItem, _context: HandlerContext): Promise<HandlerResult> {
  if (Buffer.from(item.buffer).toString() === 'hang') return await new Promise<never>(() => undefined);
  return 'ERROR';
}
