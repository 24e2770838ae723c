import type { ErrorCode } from '../../errors.js';
import { paxos_events } from '../events.js';

/** Learns how long each proposal and each append took. The calls are on the path of every commit. */
export interface CommitObserver {
  /** A proposal was applied on this replica, or was rejected. */
  proposalEnded(group: number, result: 'OK' | ErrorCode, elapsed_ms: number): void;
  /** A batch of log records became durable. */
  appendEnded(records: number, bytes: number, elapsed_ms: number): void;
}

/** Passes measurements to the node's observer, and publishes them as events only if those have a subscriber. */
export function withEvents(observer: CommitObserver | undefined): CommitObserver {
  const { propose_end, append_end } = paxos_events;
  return {
    proposalEnded(group, result, elapsed_ms) {
      observer?.proposalEnded(group, result, elapsed_ms);
      if (propose_end.active) propose_end.publish({ group, result, elapsed_ms });
    },
    appendEnded(records, bytes, elapsed_ms) {
      observer?.appendEnded(records, bytes, elapsed_ms);
      if (append_end.active) append_end.publish({ records, bytes, elapsed_ms });
    },
  };
}
