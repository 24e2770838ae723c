/** Adds feature levels to the handshake between replicas. */

import type { Report } from '../bootstrap/node_report.js';
import type { Admission } from '../transport/incoming.js';
import type { Introductions } from '../transport/transport.js';
import type { LeveledStateMachine } from './levels.js';

/**
 * Wraps the handshake handler of a node. It advertises the highest level that this replica supports, remembers the highest
 * level of each connected peer, and refuses peers that are too old for a level that a group has reached.
 */
export class PeerLevels implements Introductions {
  readonly #inner: Introductions;
  readonly #machine: Pick<LeveledStateMachine, 'level_max' | 'levels'>;
  readonly #connected = new Map<number, number>();

  constructor(inner: Introductions, machine: Pick<LeveledStateMachine, 'level_max' | 'levels'>) {
    this.#inner = inner;
    this.#machine = machine;
  }

  /** The highest level that each connected peer supports, by replica number. */
  get connected(): ReadonlyMap<number, number> {
    return this.#connected;
  }

  report(): Report {
    return this.#advertise(this.#inner.report());
  }

  admit(replica: number, report: Report, answer: (admission: Admission) => void): void {
    const reason = this.#refusal(replica, report);
    if (reason !== null) {
      answer({ type: 'refuse', reason });
      return;
    }
    this.#inner.admit(replica, report, (admission) => {
      answer(admission.type === 'welcome' ? { type: 'welcome', report: this.#advertise(admission.report) } : admission);
    });
  }

  welcomed(replica: number, report: Report, sent: Report): string | null {
    this.#connected.set(replica, report.level_max ?? 0);
    return this.#refusal(replica, report) ?? this.#inner.welcomed(replica, report, sent);
  }

  foundOld(replica: number, sent: Report): void {
    this.#inner.foundOld(replica, sent);
  }

  heard(replica: number, report: Report): string | null {
    return this.#refusal(replica, report) ?? this.#inner.heard(replica, report);
  }

  lost(replica: number): void {
    this.#connected.delete(replica);
    this.#inner.lost(replica);
  }

  #advertise(report: Report): Report {
    return { level_max: this.#machine.level_max, ...report };
  }

  #refusal(replica: number, { level_max = 0 }: Report): string | null {
    const level = Math.max(...this.#machine.levels);
    if (level_max >= level) return null;
    return (
      `the cluster is at feature level ${level}, but replica ${replica} supports only level ${level_max}: ` +
      `install a newer release on replica ${replica}`
    );
  }
}
