import type { Times } from '../../queue/command.js';
import type { Partition } from '../../queue/partition.js';
import { type QueueContext, targetOf } from '../context.js';
import type { GroupPartitions } from '../partitions/state.js';

/** All partitions become candidates again after this time. */
const PERIOD_MS = 60_000;

interface Period {
  readonly partitions: Set<Partition>;
  readonly end: Times;
  readonly level: number;
  /** The replicated time at the last use. A lower one shows that the time was set back. */
  wall_ms: number;
}

/** The partitions of each Paxos group that may soon need a tick, so that its master need not visit the idle ones. */
export class TickCandidates {
  readonly #context: QueueContext;
  /** A checkpoint from a peer replaces the state, and so ends its period. */
  readonly #periods = new WeakMap<GroupPartitions, Period>();

  constructor(context: QueueContext) {
    this.#context = context;
  }

  /** Notes that a command has changed a partition. */
  add(paxos_group: number, partition: Partition): void {
    this.#periods.get(this.#context.state(paxos_group))?.partitions.add(partition);
  }

  /** Makes all partitions of a Paxos group candidates. */
  reset(paxos_group: number): void {
    this.#periods.delete(this.#context.state(paxos_group));
  }

  /** Returns the candidates that serve. It drops those that `isIdleUntil` the end of the period. */
  list(paxos_group: number, isIdleUntil?: (partition: Partition, end: Times) => boolean): Partition[] {
    const { partitions, end } = this.#periodOf(paxos_group);
    for (const each of partitions) if (isIdleUntil?.(each, end) || !this.#serves(each)) partitions.delete(each);
    return [...partitions];
  }

  /** Whether a partition still exists, and is neither frozen nor unconfirmed. */
  #serves(partition: Partition): boolean {
    const { placements } = this.#context.state(this.#context.paxosGroupOf(partition));
    return this.#context.find(targetOf(partition)) === partition && !placements.isSuspended(partition);
  }

  #periodOf(paxos_group: number): Period {
    const state = this.#context.state(paxos_group);
    const { clock_ms, wall_ms } = this.#context.now(paxos_group);
    const last = this.#periods.get(state);
    const is_valid = last?.level === state.level && last.wall_ms <= state.wall_ms;
    if (is_valid && clock_ms < last.end.clock_ms && wall_ms < last.end.wall_ms) {
      last.wall_ms = state.wall_ms;
      return last;
    }
    const end = { clock_ms: clock_ms + PERIOD_MS, wall_ms: wall_ms + PERIOD_MS };
    const period = { partitions: new Set(state.values()), end, level: state.level, wall_ms: state.wall_ms };
    this.#periods.set(state, period);
    return period;
  }
}
