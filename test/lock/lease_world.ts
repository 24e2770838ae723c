/**
 * Simulates the lock service's leases with drifting clocks, replication delay, replica restarts, and master changes
 * that may lose proposals. It runs the production `LockStateMachine`. Paxos is assumed correct: there is one log and
 * one master at a time, and the master has applied the whole log.
 */
import { CommandKind, encodeCommand } from '../../src/ts/lock/command.js';
import type { WriteResult } from '../../src/ts/lock/lock_table.js';
import { decodeSnapshot, encodeSnapshot } from '../../src/ts/lock/snapshot.js';
import { LockStateMachine } from '../../src/ts/lock/state_machine.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import type { Random } from '../support/random.js';

export interface LeasePlan {
  /** Clocks run at rates between 1 - drift and 1 + drift. */
  readonly drift: number;
  /** The rate of the replicas' clocks relative to the clients'. It is 1 unless the test provokes violations. */
  readonly replica_rate: number;
  /** The fraction of the lease that holders leave unused, to allow for drift. */
  readonly margin: number;
  /** The probability of a master change in each step. */
  readonly changes: number;
  readonly steps: number;
}

const KEY = 'lock';
const REPLICAS = 3;
const CLIENTS = 4;
const LEASE_MS = 1_000;
const TIME_SYNC_MS = 1_000;
/** The longest delay for a request to reach the master, and for a command to be chosen. */
const DELAY_MS_MAX = 40;
const CRASH_PROBABILITY = 0.05;
const MASTERLESS_MS_MAX = 800;
/**
 * The most that one master change may extend a lease: two lost commands that replicate the clock, the election, and
 * replication delays.
 */
const LONGER_MS_MAX = 2 * TIME_SYNC_MS + MASTERLESS_MS_MAX + 400;

interface Replica {
  machine: LockStateMachine;
  applied: number;
  readonly clock: (now_ms: number) => number;
}

interface Client {
  readonly name: string;
  readonly clock: (now_ms: number) => number;
  /** The client believes that it holds the lock until this time on its own clock. */
  held_until_ms: number;
  version: number;
}

interface Proposal {
  readonly bytes: Uint8Array;
  /** When the command was proposed, and the number of master changes until then. */
  readonly proposed: { readonly at_ms: number; readonly changes: number };
  readonly due_ms: number;
  /** Null if no client waits for the result. */
  onApplied: ((result: WriteResult) => void) | null;
}

/** One seeded run of the lease simulation. */
export class LeaseWorld {
  readonly #random: Random;
  readonly #plan: LeasePlan;
  readonly #replicas: Replica[];
  readonly #clients: Client[];
  readonly #log: Pick<Proposal, 'bytes' | 'proposed'>[] = [];
  /** When each successful acquisition or renewal was proposed, by the version that it wrote. */
  readonly #grants = new Map<number, Proposal['proposed']>();
  #in_flight: Proposal[] = [];
  #master: number | null = 0;
  #master_from_ms = 0;
  #now_ms = 0;
  #synced_ms = 0;
  #process_ids = 1;
  /** The number of successful acquisitions and renewals. */
  grants = 0;
  /** The number of master changes. */
  changes = 0;
  /** The largest amount by which a lease exceeded its requested length. */
  longer_ms = 0;
  /** Descriptions of the invariant violations found. */
  readonly violations: string[] = [];
  #last_token = 0;

  constructor(random: Random, plan: LeasePlan) {
    this.#random = random;
    this.#plan = plan;
    this.#replicas = Array.from({ length: REPLICAS }, () => {
      const clock = this.#clock(plan.replica_rate);
      return { clock, applied: 0, machine: this.#newMachine(clock) };
    });
    this.#clients = Array.from({ length: CLIENTS }, (_, i) => {
      return { name: `client ${i}`, clock: this.#clock(1), held_until_ms: Number.NEGATIVE_INFINITY, version: 0 };
    });
  }

  async run(): Promise<void> {
    for (let step = 0; step < this.#plan.steps; step += 1) {
      this.#now_ms += this.#random.between(0, 20);
      this.#chooseDue();
      this.#followersApply();
      if (this.#master === null) await this.#elect();
      else if (this.#random.chance(this.#plan.changes)) this.#depose();
      else this.#lead(this.#master);
      if (this.#random.chance(0.005)) await this.#restartFollower();
    }
  }

  #clock(rate: number): (now_ms: number) => number {
    const own_rate = rate * this.#random.between(1 - this.#plan.drift, 1 + this.#plan.drift);
    const offset_ms = this.#random.between(0, 1e6);
    return (now_ms) => offset_ms + own_rate * now_ms;
  }

  #newMachine(clock: (now_ms: number) => number): LockStateMachine {
    this.#process_ids += 1;
    return new LockStateMachine(1, () => clock(this.#now_ms), this.#process_ids);
  }

  #lead(master: number): void {
    const { machine } = this.#at(master);
    this.#checkLength(machine);
    if (this.#now_ms - this.#synced_ms >= TIME_SYNC_MS && machine.table(0).leases > 0) {
      this.#synced_ms = this.#now_ms;
      this.#propose(master, (stamp) => encodeCommand({ kind: CommandKind.time, ...stamp }), null);
    }
    for (const client of this.#clients) {
      if (this.#random.chance(0.2)) this.#ask(master, client);
    }
  }

  /** Records a violation if the current lease has lasted too long. */
  #checkLength(machine: LockStateMachine): void {
    const record = machine.table(0).record(KEY);
    const grant = this.#grants.get(record?.version ?? 0);
    if (record === undefined || grant === undefined || record.expires_ms <= machine.clock(0).now_ms()) return;
    const { at_ms, changes } = grant;
    const longer_ms = this.#now_ms - at_ms - LEASE_MS * (1 + 2 * this.#plan.drift);
    this.longer_ms = Math.max(this.longer_ms, longer_ms);
    if (longer_ms <= 1 + (this.changes - changes) * LONGER_MS_MAX) return;
    this.violations.push(`version ${record.version} lasts ${longer_ms} ms longer than its lease`);
  }

  /** The holder renews or releases the lock. Any other client tries to acquire it. */
  #ask(master: number, client: Client): void {
    const sent_ms = client.clock(this.#now_ms - this.#random.between(0, DELAY_MS_MAX));
    const holds = this.#holds(client);
    const releases = holds && this.#random.chance(0.2);
    if (releases) client.held_until_ms = Number.NEGATIVE_INFINITY;
    // With `exact`, a missing key counts as version 0. Without it, a missing key matches any expected version.
    const put = { key: KEY, value: Buffer.from(client.name), lease_ms: releases ? 0 : LEASE_MS, exact: true };
    const expected = holds ? client.version : 0;
    this.#propose(
      master,
      (stamp) => encodeCommand({ kind: CommandKind.acquire, ...put, expected, ...stamp }),
      ({ code, version }) => {
        if (code === RetCode.OK && !releases) this.#granted(client, version, sent_ms);
      },
    );
  }

  #propose(
    master: number,
    encode: (stamp: { time_ms: number; stamped_by: number }) => Uint8Array[],
    onApplied: Proposal['onApplied'],
  ): void {
    const clock = this.#at(master).machine.clock(0);
    const bytes = Buffer.concat(encode({ time_ms: clock.now_ms(), stamped_by: clock.self }));
    // Commands are chosen in the order in which they were proposed.
    const due_ms = Math.max(this.#in_flight.at(-1)?.due_ms ?? 0, this.#now_ms + this.#random.between(0, DELAY_MS_MAX));
    const proposed = { at_ms: this.#now_ms, changes: this.changes };
    this.#in_flight.push({ bytes, proposed, due_ms, onApplied });
  }

  #granted(client: Client, version: number, sent_ms: number): void {
    this.grants += 1;
    if (version <= this.#last_token) this.violations.push(`token ${version} after ${this.#last_token}`);
    this.#last_token = version;
    const other = this.#clients.find((candidate) => candidate !== client && this.#holds(candidate));
    if (other !== undefined) {
      this.violations.push(`${client.name} got the lock at ${this.#now_ms}, which ${other.name} holds`);
    }
    client.version = version;
    client.held_until_ms = Number.NEGATIVE_INFINITY;
    // Some clients crash and let their lease expire.
    if (this.#random.chance(CRASH_PROBABILITY)) return;
    client.held_until_ms = sent_ms + LEASE_MS * (1 - this.#plan.margin);
  }

  #holds({ clock, held_until_ms }: Client): boolean {
    return clock(this.#now_ms) < held_until_ms;
  }

  /** Chooses the commands that are due, and applies them on the master immediately. */
  #chooseDue(): void {
    if (this.#master === null) return;
    while (this.#in_flight[0] !== undefined && this.#in_flight[0].due_ms <= this.#now_ms) {
      const [chosen] = this.#in_flight.splice(0, 1);
      if (chosen === undefined) return;
      this.#log.push(chosen);
      const [result] = this.#apply(this.#at(this.#master));
      if (result !== undefined) chosen.onApplied?.(result);
    }
  }

  #followersApply(): void {
    for (const [index, replica] of this.#replicas.entries()) {
      if (index !== this.#master && this.#random.chance(0.7)) this.#apply(replica);
    }
  }

  #apply(replica: Replica): WriteResult[] {
    const results: WriteResult[] = [];
    for (; replica.applied < this.#log.length; replica.applied += 1) {
      const chosen = this.#log[replica.applied];
      if (chosen === undefined) throw new Error('the log has no gaps');
      const { bytes, proposed } = chosen;
      const [result] = replica.machine.apply(0, replica.applied + 1, [{ bytes, offset: 0 }]);
      if (result === undefined) throw new Error('a command has a result');
      results.push(result);
      if (!this.#grants.has(result.version)) this.#grants.set(result.version, proposed);
      if (this.#random.chance(0.3)) replica.machine.table(0).purge(10);
    }
    return results;
  }

  /** Removes the master. In-flight commands get no response, but the next master may still choose some of them. */
  #depose(): void {
    this.changes += 1;
    const kept = this.#random.integer(0, this.#in_flight.length);
    this.#in_flight = this.#in_flight.slice(0, kept).map((in_flight) => ({ ...in_flight, due_ms: 0, onApplied: null }));
    this.#master = null;
    this.#master_from_ms = this.#now_ms + this.#random.between(0, MASTERLESS_MS_MAX);
  }

  async #elect(): Promise<void> {
    if (this.#now_ms < this.#master_from_ms) return;
    const master = this.#random.integer(0, REPLICAS - 1);
    if (this.#random.chance(0.3)) await this.#restart(this.#at(master));
    this.#log.push(...this.#in_flight.splice(0));
    this.#apply(this.#at(master));
    this.#master = master;
  }

  async #restartFollower(): Promise<void> {
    const index = this.#random.integer(0, REPLICAS - 1);
    if (index !== this.#master) await this.#restart(this.#at(index));
  }

  /** Restarts a replica from either a checkpoint or the whole log. */
  async #restart(replica: Replica): Promise<void> {
    const before = replica.machine;
    replica.machine = this.#newMachine(replica.clock);
    if (this.#random.chance(0.5)) {
      const snapshot = Buffer.concat(await encodeSnapshot(before.table(0)));
      if (decodeSnapshot(snapshot).counter !== before.table(0).counter)
        this.violations.push('a snapshot lost the counter');
      replica.machine.restore(0, snapshot);
      replica.machine.restored(0);
    } else {
      replica.applied = 0;
    }
    this.#apply(replica);
  }

  #at(index: number): Replica {
    const replica = this.#replicas[index];
    if (replica === undefined) throw new Error(`no replica ${index}`);
    return replica;
  }
}
