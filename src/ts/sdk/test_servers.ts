/** Recognises the servers that `startServer` runs for this process. */
import { shared } from '../common/copies.js';

/** The URLs of the running servers that `startServer` has started. */
export const test_servers = shared('test servers', new Set<string>());

/** Whether a client's URL leads to one of `test_servers`. */
export function isTestServer(url: string): boolean {
  return test_servers.has(url.replace('//localhost:', '//127.0.0.1:'));
}
