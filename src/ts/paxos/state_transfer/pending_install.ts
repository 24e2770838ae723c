/**
 * A checkpoint of another replica that is here, while the entries that it needs are fetched. Its group goes on meanwhile as the
 * acceptor that it is: nothing that it has accepted is forgotten, so nobody waits for what is fetched. An entry that this replica
 * never accepted is written as one that was only learned. Where it has accepted something, its own record stays until
 * the group stands still, and the chosen value is kept here: it takes that place right before the checkpoint.
 */
import type { LogEngine, LogRecord } from '../../wal/engine.js';
import { appendDurably } from '../checkpoint/store.js';
import type { Group } from '../core/group.js';
import type { AcceptedEntry, Message } from '../core/types.js';
import { originOf } from '../core/value.js';
import {
  entriesFrom,
  type Gap,
  isMarkedChosen,
  MARK_ACCEPTED,
  recordOf,
  type StoredEntry,
} from '../storage/records.js';
import { Backfill } from './backfill.js';

export interface ArrivalParts {
  readonly log: LogEngine;
  readonly group: number;
  readonly core: Pick<Group, 'applied_through' | 'chosen_through' | 'held' | 'heldWithin'>;
  /** What the checkpoint needs: the instances from `first_needed` to `instance`. */
  readonly first_needed: number;
  readonly instance: number;
  readonly monotonic_ms: () => number;
  /** Sends `fetch` for these instances; `again`: whoever was asked last gave nothing. */
  readonly ask: (from: number, through: number, again: boolean) => void;
  /** Instances are missing, and are fetched. */
  readonly onGap: (gap: Gap) => void;
  /** Something of what is missing came, or what is there is being looked through. */
  readonly onProgress: () => void;
  /** The log failed: the replica has to stop. */
  readonly onFailure: (error: unknown) => void;
}

export class Arrival {
  readonly #parts: ArrivalParts;
  /** All below was found or came. */
  #next: number;
  /** Chosen values of instances of which the core holds something itself. */
  readonly #chosen = new Map<number, AcceptedEntry>();
  /** Up to where the core had applied when it was last looked what is missing. */
  #applied_through = 0;
  #backfill: Backfill | null = null;
  #settle: (came: boolean) => void = () => undefined;
  #closed = false;

  constructor(parts: ArrivalParts) {
    this.#parts = parts;
    this.#next = parts.first_needed;
  }

  /** Resolves to true once nothing is missing; to false once it is given up, or of no use any more. Rejects with LOG_CORRUPT. */
  async complete(): Promise<boolean> {
    while (!this.#isOver) {
      const gap = await this.#gap();
      if (this.#isOver) break;
      if (gap === null) return true;
      this.#next = gap.from;
      this.#parts.onGap(gap);
      if (!(await this.#fetch(gap))) break;
    }
    return false;
  }

  /**
   * Asked when the group stands still: whether nothing was accepted meanwhile of which nobody knows here whether it was chosen. Else
   * `complete` has to be called once more.
   */
  isStillComplete(): boolean {
    const { core, first_needed, instance } = this.#parts;
    const unsure = core.heldWithin(first_needed, instance).filter((held) => !this.#chosen.has(held));
    for (const held of unsure) this.#next = Math.min(this.#next, held);
    return unsure.length === 0;
  }

  /** Writes what was chosen where the core holds something. The group stands still, and all that it wrote is durable. */
  async writeChosen(): Promise<void> {
    const { log, core, first_needed, instance } = this.#parts;
    const records = core.heldWithin(first_needed, instance).flatMap((held) => this.#recordOf(held));
    await Promise.all(records.map((record) => appendDurably(log, [record])));
  }

  /** Takes in a `learn` that is meant for it: nothing that lies ahead of the chosen prefix is of use to the core meanwhile. */
  takes({ entries }: Message & { type: 'learn' }, now_ms: number): boolean {
    const [first] = entries;
    const backfill = this.#backfill;
    if (first === undefined || first.instance > this.#parts.instance) return false;
    if (first.instance <= this.#parts.core.chosen_through + 1 && first.instance !== backfill?.next) return false;
    if (first.instance === backfill?.next) this.#parts.onProgress();
    backfill?.onLearn(entries, now_ms);
    return true;
  }

  /** Asks for what is missing. Gives up once the group has come as far by itself. */
  tick(now_ms: number): void {
    if (this.#isOver) this.close();
    else if (this.#backfill === null) this.#parts.onProgress();
    else this.#backfill.tick(now_ms);
  }

  close(): void {
    this.#closed = true;
    this.#backfill?.close();
    this.#settle(false);
  }

  get #isOver(): boolean {
    return this.#closed || this.#parts.core.applied_through >= this.#parts.instance;
  }

  #fetch(gap: Gap): Promise<boolean> {
    const { log, group, core, ask, onFailure, monotonic_ms } = this.#parts;
    return new Promise((settle) => {
      this.#settle = settle;
      const backfill = new Backfill({
        log,
        group,
        gap,
        ask,
        shouldWrite: (entry) => {
          // Applied since, so the core has a record of its own: perhaps an acceptance, which counts.
          if (entry.instance > this.#applied_through && entry.instance <= core.applied_through) return false;
          if (core.held(entry.instance) === null) return true;
          this.#chosen.set(entry.instance, entry);
          return false;
        },
        onDone: () => {
          this.#backfill = null;
          settle(true);
        },
        onFailure,
      });
      this.#backfill = backfill;
      backfill.tick(monotonic_ms());
    });
  }

  /** The first instances that are missing, or null. */
  async #gap(): Promise<Gap | null> {
    const { log, group, core, instance } = this.#parts;
    this.#applied_through = core.applied_through;
    let missing: number | null = null;
    for await (const entry of entriesFrom(log, group, this.#next, instance)) {
      if (this.#isOver) return null;
      if (missing === null && entry.instance > this.#next) missing = this.#next;
      if (!this.#isKnown(entry)) {
        missing ??= entry.instance;
      } else if (missing !== null) {
        return { from: missing, through: entry.instance - 1 };
      }
      // Written for a checkpoint that never was: the process ended before, or the disk had no room.
      if (isMarkedChosen(entry) && core.held(entry.instance) !== null) this.#chosen.set(entry.instance, entry);
      if (missing === null) this.#next = entry.instance + 1;
    }
    if (missing === null && this.#next > instance) return null;
    return { from: missing ?? this.#next, through: instance };
  }

  #isKnown(entry: StoredEntry): boolean {
    const { instance } = entry;
    return instance <= this.#parts.core.applied_through || isMarkedChosen(entry) || this.#chosen.has(instance);
  }

  #recordOf(instance: number): LogRecord[] {
    const { core, group } = this.#parts;
    const held = core.held(instance);
    const chosen = this.#chosen.get(instance);
    if (held === null || chosen === undefined) return [];
    // What was accepted here counts with its ballot; it may be part of the majority that chose.
    const { ballot, value } = originOf(held.value) === originOf(chosen.value) ? held : chosen;
    return [recordOf(group, { type: 'entry', instance, ballot, chosen_through: instance + MARK_ACCEPTED, value })];
  }
}
