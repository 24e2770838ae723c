import type { Proposal, Refusal } from '../../../src/ts/paxos/core/types.js';
import { commandsOf, originOf } from '../../../src/ts/paxos/core/value.js';

/** A broken invariant. The message has the simulated time; the runner adds the seed. */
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

/** Checks the safety invariants of a run, and throws a `Violation` when one is broken. */
export class Checker {
  readonly #now: () => number;
  /** By instance: the ballot at which the applied value was first proposed, which identifies that value. */
  readonly #origins = new Map<number, number>();
  readonly #commands = new Map<number, readonly number[]>();
  readonly #began = new Map<number, number>();
  readonly #acknowledged = new Map<number, Acknowledged>();
  /** The proposals that a replica has promised not to choose. */
  readonly #refused = new Set<number>();
  #highest = 0;
  proposed = 0;
  reads = 0;

  constructor(now: () => number) {
    this.#now = now;
  }

  get counts(): { readonly proposed: number; readonly acknowledged: number; readonly reads: number } {
    return { proposed: this.proposed, acknowledged: this.acknowledged, reads: this.reads };
  }

  get acknowledged(): number {
    return this.#acknowledged.size;
  }

  /** Checks that each instance has one value, and that a replica applies instances without gaps. */
  applied(replica: number, instance: number, previous: number, value: Uint8Array): void {
    this.#require(instance === previous + 1, `replica ${replica} applied ${instance} after ${previous}`);
    const origin = originOf(value);
    const known = this.#origins.get(instance);
    if (known === undefined) {
      this.#origins.set(instance, origin);
      this.#commands.set(instance, idsIn(value));
      return;
    }
    this.#require(known === origin, `instance ${instance} has two values: from ballot ${known} and from ${origin}`);
  }

  proposing(id: number): void {
    this.proposed += 1;
    this.#began.set(id, this.#highest);
  }

  /** Checks real-time order: a proposal must be chosen above every instance that was acknowledged before it began. */
  acknowledge(id: number, instance: number): void {
    const after = this.#began.get(id) ?? 0;
    this.#require(!this.#acknowledged.has(id), `proposal ${id} was acknowledged twice`);
    this.#require(instance > after, `proposal ${id} at ${instance} was overtaken by one acknowledged at ${after}`);
    this.#require(this.#commands.get(instance)?.includes(id) === true, `proposal ${id} is not in instance ${instance}`);
    this.#acknowledged.set(id, { instance, after });
    this.#highest = Math.max(this.#highest, instance);
  }

  refused(id: number, reason: Refusal): void {
    if (reason !== 'PROPOSE_TIMEOUT') this.#refused.add(id);
  }

  /** Checks that at most one replica considers itself master. */
  masters(masters: readonly number[]): void {
    this.#require(masters.length <= 1, `replicas ${masters.join(' and ')} both serve as master`);
  }

  /** Fails with `problem`, the result of a check in lease_checker.ts, unless that is null. */
  lease(problem: string | null): void {
    if (problem !== null) throw new Violation(this.#now(), problem);
  }

  /** Checks that reads are linearizable: a master must have applied every acknowledged proposal. */
  read(replica: number, applied_through: number): void {
    this.reads += 1;
    const message = `master ${replica} has applied ${applied_through}, but ${this.#highest} was acknowledged`;
    this.#require(applied_through >= this.#highest, message);
  }

  /** Checks, once all faults have ended, that no acknowledged proposal is lost and none was chosen twice. */
  finish(applied_through: number): void {
    for (const [id, { instance }] of this.#acknowledged) {
      this.#require(instance <= applied_through, `acknowledged proposal ${id} at ${instance} was lost`);
    }
    const all = [...this.#commands.values()].flat();
    this.#require(new Set(all).size === all.length, 'a proposal was chosen twice');
    const refused = all.find((id) => this.#refused.has(id));
    this.#require(refused === undefined, `proposal ${refused} was refused, but chosen`);
  }

  #require(holds: boolean, message: string): void {
    if (!holds) throw new Violation(this.#now(), message);
  }
}

/** A proposal whose command is its own id. */
export function proposalOf(id: number, deadline_ms: number): Proposal {
  const bytes = new Uint8Array(4);
  new DataView(bytes.buffer).setUint32(0, id, true);
  return { id, parts: [bytes], bytes: 4, deadline_ms };
}

/** Ids of the proposals in a value: each command is four bytes. */
function idsIn(value: Uint8Array): number[] {
  const view = new DataView(value.buffer, value.byteOffset, value.byteLength);
  return commandsOf(value).map(({ offset }) => view.getUint32(offset, true));
}
