/**
 * Keeps Adds from queueing up behind a Paxos group that does not get on: a disk or a majority that is too slow for what comes. As
 * long as the oldest proposal has been under way for longer than the threshold, further ones are refused at once, so that their
 * clients hear of it while it matters, and can go elsewhere.
 */
import { assert } from '../../errors.js';

/** One proposal that is under way. */
export interface UnderWay {
  readonly began_ms: number;
}

export interface ProposeGateOptions {
  readonly groups: number;
  /** Monotonic clock. */
  readonly now_ms: () => number;
  /** Added to the threshold of a group: on a starved machine slow proposals are normal. Default: 0. */
  readonly extensionMs?: (group: number) => number;
}

/** See the head of this file. Bounded by what the replicated log takes upon itself. */
export class ProposeGate {
  readonly #now_ms: () => number;
  readonly #extensionMs: (group: number) => number;
  /** Per Paxos group, the oldest first. */
  readonly #under_way: readonly Set<UnderWay>[];

  constructor({ groups, now_ms, extensionMs = () => 0 }: ProposeGateOptions) {
    this.#extensionMs = extensionMs;
    this.#now_ms = now_ms;
    this.#under_way = Array.from({ length: groups }, () => new Set<UnderWay>());
  }

  /** Whether a group is stuck: its oldest proposal is older than `threshold_ms`. 0: never. */
  isStuck(group: number, threshold_ms: number): boolean {
    if (threshold_ms <= 0) return false;
    for (const { began_ms } of this.#of(group)) {
      const overdue_ms = this.#now_ms() - began_ms - threshold_ms;
      return overdue_ms > 0 && overdue_ms > this.#extensionMs(group);
    }
    return false;
  }

  /** A proposal begins. Its result has to be given to `end`, however it ends. */
  begin(group: number): UnderWay {
    const proposal = { began_ms: this.#now_ms() };
    this.#of(group).add(proposal);
    return proposal;
  }

  end(group: number, proposal: UnderWay): void {
    this.#of(group).delete(proposal);
  }

  #of(group: number): Set<UnderWay> {
    const proposals = this.#under_way[group];
    assert(proposals !== undefined, 'the group exists');
    return proposals;
  }
}
