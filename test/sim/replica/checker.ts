/** Safety invariants of the replicated log. A violation includes the simulated time; the runner adds the seed. */
import { NO_BALLOT } from '../../../src/ts/paxos/core/ballot.js';
import { commandsOf, originOf } from '../../../src/ts/paxos/core/value.js';
import { decodeLevelRecord } from '../../../src/ts/paxos/features/levels.js';
import type { Command } from '../../../src/ts/paxos/replicated_log.js';
import { CommandKind, decodeCommand } from '../../../src/ts/store/host/state/command.js';

/** Thrown when an invariant is broken. */
export class Violation extends Error {
  constructor(now_ms: number, message: string) {
    super(`at ${now_ms.toFixed(3)} ms: ${message}`);
    this.name = 'Violation';
  }
}

interface Acknowledged {
  readonly instance: number;
  /** Highest instance acknowledged before this proposal began. */
  readonly after: number;
}

/** Checks agreement, ordering and durability for one Paxos group, across all replicas. */
export class Checker {
  readonly #now: () => number;
  /** By instance: the ballot at which the applied value was first proposed, which identifies that value. */
  readonly #origins = new Map<number, number>();
  readonly #commands = new Map<number, readonly number[]>();
  readonly #began = new Map<number, number>();
  readonly #acknowledged = new Map<number, Acknowledged>();
  #highest = 0;
  proposed = 0;
  reads = 0;

  constructor(now: () => number) {
    this.#now = now;
  }

  /** True if `value` matches the value applied at `instance`, or if no replica has applied that instance yet. */
  isChosen(instance: number, value: Uint8Array): boolean {
    const origin = this.#origins.get(instance);
    const isNoop = this.#commands.get(instance)?.length === 0 && origin === NO_BALLOT;
    return origin === undefined || (isNoop ? !hasServiceCommand(value) : origin === originOf(value));
  }

  get acknowledged(): number {
    return this.#acknowledged.size;
  }

  /** Checks that replicas apply instances without gaps, and all apply the same value at each instance. */
  applied(replica: number, instance: number, previous: number, value: Uint8Array, commands: readonly Command[]): void {
    this.#require(instance === previous + 1, `replica ${replica} applied ${instance} after ${previous}`);
    const origin = originOf(value);
    const known = this.#origins.get(instance);
    if (known === undefined) {
      this.#origins.set(instance, origin);
      this.#commands.set(instance, idsIn(commands));
      return;
    }
    this.#require(known === origin, `instance ${instance} has two values: from ballot ${known} and from ${origin}`);
  }

  proposing(id: number): void {
    this.proposed += 1;
    this.#began.set(id, this.#highest);
  }

  /** Checks real-time order: a proposal that began after another was acknowledged must get a higher instance. */
  acknowledge(id: number, instance: number): void {
    const after = this.#began.get(id) ?? 0;
    this.#require(!this.#acknowledged.has(id), `proposal ${id} was acknowledged twice`);
    this.#require(
      instance > after,
      `proposal ${id} got instance ${instance}, but began after instance ${after} was acknowledged`,
    );
    this.#require(this.#commands.get(instance)?.includes(id) === true, `proposal ${id} is not in instance ${instance}`);
    this.#acknowledged.set(id, { instance, after });
    this.#highest = Math.max(this.#highest, instance);
  }

  /** At most one replica may believe that it is master. */
  masters(masters: readonly number[]): void {
    if (masters.length > 1) this.#fail(`replicas ${masters.join(' and ')} both serve as master`);
  }

  /** Checks that a read is linearizable: the master must have applied every acknowledged proposal. */
  read(replica: number, applied_through: number): void {
    this.reads += 1;
    if (applied_through >= this.#highest) return;
    this.#fail(`master ${replica} has applied ${applied_through}, but ${this.#highest} was acknowledged`);
  }

  /** Checks, once all faults have ended, that no acknowledged proposal was lost and no proposal was chosen twice. */
  finish(applied_through: number): void {
    for (const [id, { instance }] of this.#acknowledged) {
      this.#require(instance <= applied_through, `acknowledged proposal ${id} at ${instance} was lost`);
    }
    const all = [...this.#commands.values()].flat();
    this.#require(new Set(all).size === all.length, 'a proposal was chosen twice');
  }

  #require(holds: boolean, message: string): void {
    if (!holds) this.#fail(message);
  }

  #fail(message: string): never {
    throw new Violation(this.#now(), message);
  }
}

/** The state machine never sees the record of a feature level, so a value with nothing else looks like a no-op. */
function hasServiceCommand(value: Uint8Array): boolean {
  return commandsOf(value).some(
    ({ offset, length }) => decodeLevelRecord(value.subarray(offset, offset + length)) === null,
  );
}

/** Returns the proposal ids of a value. The workload stores each id in the timestamp of an ADD command. */
function idsIn(commands: readonly Command[]): number[] {
  const ids: number[] = [];
  for (const { bytes } of commands) {
    const command = decodeCommand(bytes);
    if (command.kind === CommandKind.add) ids.push(command.timestamp_ms);
  }
  return ids;
}
