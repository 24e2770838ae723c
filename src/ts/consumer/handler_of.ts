import type { Codec } from '../protocol/content_codec.js';
import type { ConsumedItem, Handler, HandlerContext, HandlerResult } from './handler.js';

/** A handler of objects: an item that the codec cannot read counts as ERROR. */
export function handlerOf<T>(
  codec: Pick<Codec<T>, 'decode'>,
  handle: (object: T, item: ConsumedItem, context: HandlerContext) => Promise<HandlerResult>,
): Handler {
  return async (item, context) => handle(codec.decode(item.buffer), item, context);
}
