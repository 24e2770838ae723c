import { setTimeout as delay } from 'node:timers/promises';
import { RetCode } from '../../protocol/ret_code.js';
import type { RpcMethod } from '../../rpc/server/server.js';

/** The longest time that a request is parked. It is well below the 5 s after which a C++ client gives up on a reply. */
const PARK_MS_MAX = 2_000;
const POLL_MS = 2;

/**
 * Parks requests during a leadership transfer. A C++ client tries each replica about once without pausing, so it would
 * use up its attempts in the few milliseconds in which a Paxos group has no master.
 */
export class ParkedRequests {
  readonly #awaitsSuccessor: (within_ms: number) => boolean;
  /** The wait that all parked requests share. */
  #waiting: Promise<void> | null = null;

  /** `awaitsSuccessor` returns whether a transfer within that time has left a Paxos group without a master. */
  constructor(awaitsSuccessor: (within_ms: number) => boolean) {
    this.#awaitsSuccessor = awaitsSuccessor;
  }

  /** Returns a method that, if it is refused during a transfer, runs again afterwards. A refusal has had no effect. */
  wrap(method: RpcMethod): RpcMethod {
    return async (body, caller) => {
      let until_ms: number | undefined;
      for (;;) {
        const answer = await method(body, caller);
        const is_refused = answer.result === RetCode.NOT_MASTER || answer.result === RetCode.NO_MASTER;
        if (!is_refused || !this.#awaitsSuccessor(PARK_MS_MAX)) return answer;
        until_ms ??= performance.now() + PARK_MS_MAX;
        do {
          if (performance.now() >= until_ms) return answer;
          await this.#pause();
        } while (this.#awaitsSuccessor(PARK_MS_MAX));
        if (caller.gone) return answer;
      }
    };
  }

  #pause(): Promise<void> {
    this.#waiting ??= delay(POLL_MS).then(() => {
      this.#waiting = null;
    });
    return this.#waiting;
  }
}
