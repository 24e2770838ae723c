/** The chain of origins of a message that has passed through several dead-letter queues. */
import { decode, encode, type Init, type MessageOrigin } from '../messages.js';

/** The most that the earlier origins of a message may take. Without its reason, an origin usually has under 100 bytes. */
export const EARLIER_ORIGINS_BYTES_MAX = 32 * 1024;

/**
 * The `earlier` of a message's next origin, given its present one. At the limit, the oldest origins lose their reasons.
 * Only if that is not enough are the oldest ones dropped, because the message cannot return to a queue without its origin.
 */
export function earlierOrigins(present: MessageOrigin | undefined): Uint8Array[] {
  if (present === undefined) return [];
  const chain = [encode('MessageOrigin', { ...present, earlier: [] }), ...present.earlier];
  let excess = chain.reduce((sum, { length }) => sum + length, -EARLIER_ORIGINS_BYTES_MAX);
  for (const [at, whole] of [...chain.entries()].reverse()) {
    if (excess <= 0) break;
    const short = encode('MessageOrigin', { ...decode('MessageOrigin', whole), reason: '' });
    chain[at] = short;
    excess -= whole.length - short.length;
  }
  while (excess > 0) excess -= chain.pop()?.length ?? excess;
  return chain;
}

/** The origin that a message had in the queue which `origin` names, if it had one there. */
export function previousOrigin({ earlier }: MessageOrigin): Init<MessageOrigin> | undefined {
  const [previous, ...others] = earlier;
  return previous && { ...decode('MessageOrigin', previous), earlier: others };
}
