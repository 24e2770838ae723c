import type { HandlerResult } from '../handler.js';

/** Sample handler that accepts every item, for load tests. */
export default async function simple(): Promise<HandlerResult> {
  return 'OK';
}
