/**
 * What the AUDIT commands of the Paxos groups do on a replica. The first one of a group begins its chains: at the same instance
 * everywhere, whatever the replicas knew of the items before. What a comparison finds changes nothing of the replicated state.
 */
import { assert } from '../../errors.js';
import { type ChainPoint, sameChain } from '../queue/digest.js';
import type { QueueState } from '../state/state_machine.js';
import type { AuditCommand, AuditEntry } from './command.js';

/** This replica and the proposer of an AUDIT differ in what was added to a queue. */
export interface Divergence {
  readonly queue_id: number;
  /** The instance at which both had remembered the chain. */
  readonly instance: number;
  /** Of the proposer. */
  readonly expected: ChainPoint;
  /** Of this replica. */
  readonly found: ChainPoint;
}

interface GroupAudits {
  /** Instance of the last AUDIT, 0 if there was none; replicated. */
  last: number;
  /** Queues that changed since then. */
  readonly changed: Set<QueueState>;
  /** What was remembered then. */
  remembered: readonly AuditEntry[];
}

/** See the head of this file. */
export class Audits {
  /** Divergences that nobody took yet; bounded by the queues. */
  readonly #found = new Map<number, Divergence>();
  readonly #groups: readonly GroupAudits[];
  /** Queues that were compared since the start. */
  compared = 0;

  constructor(groups: number) {
    this.#groups = Array.from({ length: groups }, () => ({ last: 0, changed: new Set<QueueState>(), remembered: [] }));
  }

  /** Instance of the last AUDIT of a group, 0 if there was none. */
  last(group: number): number {
    return this.#at(group).last;
  }

  /** What was remembered at the last AUDIT, for the next one to carry. */
  remembered(group: number): readonly AuditEntry[] {
    return this.#at(group).remembered;
  }

  /** Whether another AUDIT would say something new. */
  isDue(group: number): boolean {
    const { last, changed, remembered } = this.#at(group);
    return last === 0 || changed.size > 0 || remembered.length > 0;
  }

  /** Items were added to a queue. */
  changed(queue: QueueState): void {
    this.#at(queue.group).changed.add(queue);
  }

  apply(group: number, instance: number, command: AuditCommand, queues: readonly QueueState[]): void {
    const audits = this.#at(group);
    if (audits.last === 0) for (const { ledger } of queues) ledger.begin();
    else if (command.about === audits.last) this.#compare(command, queues);
    for (const { ledger } of audits.changed) ledger.audited = ledger.appended.point();
    const changed = [...audits.changed].toSorted((one, other) => one.queue_id - other.queue_id);
    audits.remembered = changed.map(({ queue_id, ledger }) => ({ queue_id, ...ledger.appended.point() }));
    audits.changed.clear();
    audits.last = instance;
  }

  /** The state of a checkpoint takes the place of a group's. */
  restore(group: number, last: number): void {
    const audits = this.#at(group);
    audits.last = last;
    audits.changed.clear();
    audits.remembered = [];
  }

  /** What was found since the last call. */
  take(): Divergence[] {
    const found = [...this.#found.values()];
    this.#found.clear();
    return found;
  }

  #compare({ about, entries }: AuditCommand, queues: readonly QueueState[]): void {
    const by_id = new Map(queues.map((queue) => [queue.queue_id, queue]));
    for (const { queue_id, ...expected } of entries) {
      const found = by_id.get(queue_id)?.ledger.audited;
      // After a restart from a checkpoint nothing was remembered.
      if (found === null || found === undefined) continue;
      this.compared += 1;
      if (!sameChain(found, expected)) this.#found.set(queue_id, { queue_id, instance: about, expected, found });
    }
  }

  #at(group: number): GroupAudits {
    const audits = this.#groups[group];
    assert(audits !== undefined, 'the group exists');
    return audits;
  }
}
