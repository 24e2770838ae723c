/**
 * Compares continuously what went into the queues with what came out, on each replica: the out sides with the own in side, the
 * index with what was added, and, by AUDIT commands that the master proposes while anything changes, the in sides of all
 * replicas. A difference is logged as an error, counted and kept; it stops nothing.
 */

import { setTimeout as delay } from 'node:timers/promises';
import type { Logger } from '../../common/logger.js';
import { PhxError } from '../../errors.js';
import type { ReplicatedLog } from '../../paxos/replicated_log.js';
import type { ReadResult } from '../get/read_queue.js';
import type { CursorPair } from '../queue/cursors.js';
import type { QueueState, StoreStateMachine } from '../state/state_machine.js';
import { AUDIT_ENTRIES_MAX, encodeAudit } from './command.js';
import type { ConsumerLedger, DeliveryMark, HandledCounts } from './consumer_ledger.js';
import { AUDIT_FEATURE } from './feature.js';
import { Findings } from './findings.js';

/** Between two rounds; a difference between replicas shows after two of them. */
export const RECONCILIATION_INTERVAL_MS = 1_000;
/** How soon a group's digests begin once it has a master. */
const BEGIN_INTERVAL_MS = 100;
/**
 * The index is looked through for so long at a time, with rests between, until the round is over. Without rests a request would wait in
 * each of its turns of the event loop, on each replica (docs/optimisations.md, "Tail latency").
 */
const TURN_MS = 0.5;
const REST_MS = 16;
const ROUND_MS = 900;

export interface ReconcilerOptions {
  readonly log: Pick<ReplicatedLog, 'groups' | 'mastership' | 'propose'>;
  readonly machine: StoreStateMachine;
  readonly logger: Logger;
  /** Monotonic clock. */
  readonly now_ms: () => number;
  /** An error that is not an operating error. Must stop the process. */
  readonly onDefect: (error: unknown) => void;
}

/** See the head of this file. */
export class Reconciler {
  readonly findings: Findings;
  readonly #options: ReconcilerOptions;
  readonly #auditing = new Set<number>();
  readonly #timers: NodeJS.Timeout[] = [];
  #round: Promise<void> | null = null;
  /** Where the next round looks on: number of a queue, and of a chunk of its index. */
  #queue_at = 0;
  #chunk_at = 0;
  #rounds = 0;

  constructor(options: ReconcilerOptions) {
    this.#options = options;
    this.findings = new Findings((line) => options.logger.error(line));
  }

  /** Rounds since the start. */
  get rounds(): number {
    return this.#rounds;
  }

  start(): void {
    const { machine, onDefect } = this.#options;
    const begin = setInterval(() => {
      if (this.#hasBegun()) clearInterval(begin);
      else this.#audit((group) => machine.features(group).audits.last_instance === 0);
    }, BEGIN_INTERVAL_MS);
    this.#timers.push(
      begin,
      setInterval(() => {
        this.#audit((group) => machine.features(group).audits.is_due);
        this.run().catch(onDefect);
      }, RECONCILIATION_INTERVAL_MS),
    );
    for (const timer of this.#timers) timer.unref();
  }

  stop(): void {
    for (const timer of this.#timers.splice(0)) clearInterval(timer);
  }

  /** A Get is answered with what it read; in the same step as its cursors move. */
  handedOut(
    queue: QueueState,
    consumer_group: number,
    start: CursorPair,
    read: ReadResult,
    report: HandledCounts | null,
  ): void {
    const ledger = queue.ledger.group(consumer_group);
    const walk = { start: Math.max(start.next, start.prev), end: read.end.next, items: read.walked };
    const difference = ledger.commit(walk, read.end.prev, queue.ledger, report);
    if (difference === null) return;
    this.findings.add({ ...difference, queue_id: queue.queue_id, consumer_group });
    ledger.settle(difference);
  }

  /** The out side that goes to the other replicas with an acknowledged cursor, compared before it goes. */
  markOf(queue: QueueState, consumer_group: number): DeliveryMark {
    const ledger = queue.ledger.group(consumer_group);
    const difference = ledger.check(queue.ledger);
    if (difference !== null) {
      this.findings.add({ ...difference, queue_id: queue.queue_id, consumer_group });
      ledger.settle(difference);
    }
    return ledger.acknowledged;
  }

  /** One round of comparisons; where the index is being looked through already, it waits for that. */
  async run(): Promise<void> {
    this.#checkAudits();
    this.#checkLedgers();
    this.#round ??= this.#checkIndexes().finally(() => {
      this.#round = null;
      this.#rounds += 1;
    });
    await this.#round;
  }

  #checkAudits(): void {
    for (const { queue_id, instance, expected, found } of this.#options.machine.audit_results.take()) {
      const about = { consumer_group: null, from_cursor: 0, through_cursor: this.#lastCursor(queue_id) };
      const finding = { kind: 'divergence' as const, queue_id, ...about, expected, found };
      this.findings.add(finding);
      this.#options.logger.error(`queue ${queue_id}: replicas differed at instance ${instance}`);
    }
  }

  #lastCursor(queue_id: number): number {
    return this.#options.machine.queue(queue_id)?.index.lastCursor ?? 0;
  }

  #checkLedgers(): void {
    const { machine, log } = this.#options;
    for (const queue of machine.queues()) {
      const leads = log.mastership(queue.group).role === 'master';
      for (const [consumer_group, ledger] of queue.ledger.groups()) this.#check(queue, consumer_group, ledger, leads);
    }
  }

  #check(queue: QueueState, consumer_group: number, ledger: ConsumerLedger, leads: boolean): void {
    if (leads) {
      this.markOf(queue, consumer_group);
      return;
    }
    const difference = ledger.check(queue.ledger);
    if (difference === null) return;
    this.findings.add({ ...difference, kind: 'replicated', queue_id: queue.queue_id, consumer_group });
  }

  /** Looks through as many chunks as fit into the time of a round, and goes on from there in the next one. */
  async #checkIndexes(): Promise<void> {
    const { now_ms } = this.#options;
    const queues = [...this.#options.machine.queues()];
    const ends_ms = now_ms() + ROUND_MS;
    let turn_ends_ms = now_ms() + TURN_MS;
    for (let looked_at = 0; looked_at < queues.length && now_ms() < ends_ms; ) {
      const queue = queues[this.#queue_at % queues.length];
      if (queue === undefined || this.#chunk_at >= queue.index.chunks) {
        this.#queue_at += 1;
        this.#chunk_at = 0;
        looked_at += 1;
        continue;
      }
      this.#checkChunk(queue, this.#chunk_at);
      this.#chunk_at += 1;
      if (now_ms() < turn_ends_ms) continue;
      await delay(REST_MS, undefined, { ref: false });
      turn_ends_ms = now_ms() + TURN_MS;
    }
  }

  #checkChunk({ queue_id, index, ledger }: QueueState, chunk: number): void {
    if (!Number.isFinite(ledger.known_from)) return;
    const defect = index.verifyChunk(chunk, ledger.appended);
    if (defect !== null) this.findings.add({ kind: 'index', queue_id, consumer_group: null, ...defect });
  }

  /** Whether the digests of all groups have begun. */
  #hasBegun(): boolean {
    const { log, machine } = this.#options;
    for (let group = 0; group < log.groups; group += 1)
      if (machine.features(group).audits.last_instance === 0) return false;
    return true;
  }

  /** Proposes an AUDIT for each group that this replica leads and where one is due. */
  #audit(isDue: (group: number) => boolean): void {
    const { log, machine, onDefect } = this.#options;
    for (let group = 0; group < log.groups; group += 1) {
      if (this.#auditing.has(group) || !isDue(group) || log.mastership(group).role !== 'master') continue;
      this.#auditing.add(group);
      const entries = machine.features(group).audits.recorded.slice(0, AUDIT_ENTRIES_MAX);
      log
        .propose(group, encodeAudit(machine.features(group).audits.last_instance, entries), AUDIT_FEATURE.level)
        .catch((error: unknown) => {
          // The next round tries again.
          if (!(error instanceof PhxError)) onDefect(error);
        })
        .finally(() => this.#auditing.delete(group));
    }
  }
}
