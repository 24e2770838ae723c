/** A client's first request, which must find a server that answers. */
import { now, startTimer, stopTimer } from '../clock.js';
import type { Target } from './endpoint.js';
import { Request } from './request.js';
import type { Servers } from './servers.js';

/**
 * Makes a read that fails once every server has failed. If the time limit is too short to wait `failoverMs` for each
 * server, it also asks the next one whenever half of the remaining time has passed. It still awaits the earlier ones,
 * because they may only be slow.
 */
export function firstRequest(servers: Servers, target: Target): Promise<unknown> {
  const until_ms = now() + servers.timeout_ms;
  const ended = new AbortController();
  let timer: NodeJS.Timeout | undefined;
  return new Promise((resolve, reject) => {
    const onReply = (reply: unknown): void => {
      servers.current = servers.answered ?? servers.current;
      resolve(reply);
    };
    const ask = (count: number): void => {
      const timeoutMs = until_ms - now();
      const options = { timeoutMs, failFast: true, signal: ended.signal };
      new Request(servers, target, undefined, options).run().then(onReply, reject);
      timer = startTimer(() => askNext(count), timeoutMs / 2);
    };
    const askNext = (count: number): void => {
      // The addresses of a host name are known only after its look-up.
      const { current, round_length, failover_ms, timeout_ms } = servers;
      if (count >= round_length || round_length * failover_ms <= timeout_ms) return;
      servers.leave(current, current.address_changes);
      ask(count + 1);
    };
    ask(1);
  }).finally(() => {
    stopTimer(timer);
    ended.abort();
  });
}
