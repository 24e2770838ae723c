import type { LookupAddress } from 'node:dns';
import { systemCode } from '../../common/files/disk.js';

/** The most hosts that are remembered as unanswered. */
const UNANSWERED_MAX = 1_000;

type Callback = (error: Error | null, addresses: LookupAddress[]) => void;

/** Resolves a host name to all of its addresses. */
export type Resolve = (host: string, callback: Callback) => void;

/**
 * Keeps slow lookups from delaying those of other hosts. Node.js runs two system lookups at a time by default, and
 * cannot cancel one. So the connections to a host share a lookup, and the hosts whose name servers did not answer last
 * time take turns, which leaves a thread for the others.
 */
export function sharedResolver(resolve: Resolve): Resolve {
  const callers = new Map<string, Callback[]>();
  const unanswered = new Set<string>();
  /** The unanswered hosts that are to be looked up. The lookup of the first is running. */
  const turns: string[] = [];

  function start(host: string): void {
    resolve(host, (error, addresses) => {
      const waiting = callers.get(host) ?? [];
      callers.delete(host);
      unanswered.delete(host);
      if (error !== null && systemCode(error) === 'EAI_AGAIN') unanswered.add(host);
      const [oldest] = unanswered;
      if (oldest !== undefined && unanswered.size > UNANSWERED_MAX) unanswered.delete(oldest);
      if (turns[0] === host) {
        turns.shift();
        const [next] = turns;
        if (next !== undefined) start(next);
      }
      for (const callback of waiting) callback(error, addresses);
    });
  }

  return (host, callback) => {
    const waiting = callers.get(host);
    if (waiting !== undefined) {
      waiting.push(callback);
      return;
    }
    callers.set(host, [callback]);
    const must_wait = unanswered.has(host) && turns.push(host) > 1;
    if (!must_wait) start(host);
  };
}
