import type { BatchHandler } from '../../../src/ts/consumer/handler.js';

/** Logs the items of each batch. */
export const batch: BatchHandler = async (items, context) => {
  context.log(`batch of ${items.map(({ buffer }) => Buffer.from(buffer).toString()).join(' ')}`);
  return 'OK';
};
