import { assert } from '../../errors.js';

/** A proposal that has not finished yet. */
export interface InFlightProposal {
  readonly began_ms: number;
}

/** Options of {@link ProposeGate}. */
export interface ProposeGateOptions {
  readonly groups: number;
  /** Monotonic clock. */
  readonly now_ms: () => number;
  /** Extra time added to a Paxos group's threshold, because proposals are slow on a CPU-starved machine. Default: 0. */
  readonly extensionMs?: (group: number) => number;
}

/**
 * Sheds load when a Paxos group cannot keep up, for example because of a slow disk or a slow majority. While its oldest
 * proposal is older than a threshold, new Adds are refused at once, so that clients can try another store in time. The
 * replicated log's limit on pending proposals bounds the memory used here.
 */
export class ProposeGate {
  readonly #now_ms: () => number;
  readonly #extensionMs: (group: number) => number;
  /** The proposals of each Paxos group, oldest first. */
  readonly #in_flight: readonly Set<InFlightProposal>[];

  constructor({ groups, now_ms, extensionMs = () => 0 }: ProposeGateOptions) {
    this.#extensionMs = extensionMs;
    this.#now_ms = now_ms;
    this.#in_flight = Array.from({ length: groups }, () => new Set<InFlightProposal>());
  }

  /** Whether the oldest proposal of a Paxos group is older than `threshold_ms`. A threshold of 0 disables the check. */
  isStuck(group: number, threshold_ms: number): boolean {
    if (threshold_ms <= 0) return false;
    for (const { began_ms } of this.#of(group)) {
      const overdue_ms = this.#now_ms() - began_ms - threshold_ms;
      return overdue_ms > 0 && overdue_ms > this.#extensionMs(group);
    }
    return false;
  }

  /** Records the start of a proposal. Pass the result to `end`, whether the proposal succeeds or fails. */
  begin(group: number): InFlightProposal {
    const proposal = { began_ms: this.#now_ms() };
    this.#of(group).add(proposal);
    return proposal;
  }

  end(group: number, proposal: InFlightProposal): void {
    this.#of(group).delete(proposal);
  }

  #of(group: number): Set<InFlightProposal> {
    const proposals = this.#in_flight[group];
    assert(proposals !== undefined, 'the Paxos group exists');
    return proposals;
  }
}
