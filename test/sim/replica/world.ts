/** The shared state of a simulation. */
import { createHash, type Hash } from 'node:crypto';
import { type Generators, generatorsOf } from '../../support/random.js';
import { Checker, Violation } from './checker.js';
import { Duels } from './duels.js';
import { drawPlan, type Plan } from './faults.js';
import type { Machine } from './machine.js';
import { SimNetwork } from './network.js';
import type { Application, Scenario } from './scenario.js';
import { CursorCheck } from './state_check.js';
import { Timeline } from './timeline.js';

/** Trace text is hashed in chunks of this many characters, because one hash call per line would be slow. */
const UNHASHED_MAX = 10_000;

/** Holds the time, random generators, network, machines, checkers and trace of one run. */
export class World {
  readonly seed: number;
  readonly timeline = new Timeline();
  readonly random: Generators;
  readonly plan: Plan;
  readonly network: SimNetwork;
  /** Provokes elections in which two replicas that cannot reach each other compete for the same voters. */
  readonly duels = new Duels(this);
  /** One checker per Paxos group. */
  readonly checkers: readonly Checker[];
  readonly cursors: readonly CursorCheck[];
  /** How often the run took each rare code path, by its label in rare_paths.ts. */
  readonly reached = new Map<string, number>();
  /** The first failure of the run. */
  failure: Error | null = null;
  machines: readonly Machine[] = [];
  application: Application | null = null;
  /** True before and after the phase with faults. */
  healing = false;
  readonly #hash: Hash = createHash('sha256');
  #unhashed = '';
  readonly #onTrace: ((line: string) => void) | null;

  /** `adjustPlan` may change the plan drawn from the seed. */
  constructor(
    seed: number,
    onTrace: ((line: string) => void) | null,
    adjustPlan: Scenario['adjustPlan'] = (drawn) => drawn,
  ) {
    this.seed = seed;
    this.#onTrace = onTrace;
    this.random = generatorsOf(seed);
    this.plan = adjustPlan(drawPlan(this.random('plan')), this.random('scenario'));
    this.network = new SimNetwork(this.timeline, this.random('network'), this.plan.faults, (line) => this.trace(line));
    const groups = Array.from({ length: this.plan.groups }, (_, group) => group);
    const now = (): number => this.timeline.now_ms;
    this.checkers = groups.map(() => new Checker(now));
    this.cursors = groups.map(() => new CursorCheck(now));
  }

  checker(group: number): Checker {
    const checker = this.checkers[group];
    if (checker === undefined) throw new RangeError(`there is no group ${group}`);
    return checker;
  }

  cursorCheck(group: number): CursorCheck {
    const check = this.cursors[group];
    if (check === undefined) throw new RangeError(`there is no group ${group}`);
    return check;
  }

  /** Draws whether a fault with this probability happens. Always false while healing. */
  strikes(generator: string, probability: number): boolean {
    return !this.healing && probability > 0 && this.random(generator).chance(probability);
  }

  /**
   * True if the simulator may destroy the data of `machine`, or remove it from the membership. The cluster can recover
   * only if every replica has been a voter, and the replicas that have lost data or are removed stay a minority. A
   * replica that merely catches up from a checkpoint is not counted among them, because it has lost nothing and still
   * votes.
   */
  mayLoseDisk(machine: Machine): boolean {
    const others = this.machines.filter((other) => other !== machine);
    const unavailable = others.filter(
      (other) => other.lacksEntries || other.data_loss !== null || other.is_removed,
    ).length;
    return this.machines.every(({ voted }) => voted) && 2 * (unavailable + 1) < this.machines.length;
  }

  /**
   * True if the simulator may replace the data folder of `machine` with the backup that it took earlier. A replica
   * cannot tell that its own folder is stale; only a peer that has seen its later progress can
   * (docs/internals/bootstrap.md). The restore is therefore allowed only if every peer would detect it, apart from
   * peers that have lost their own data.
   */
  mayRestoreCopy(machine: Machine): boolean {
    const detectsOrLostData = (other: Machine): boolean => other.data_loss !== null || machine.isCopyKnown(other.id);
    return this.mayLoseDisk(machine) && this.machines.every((other) => other === machine || detectsOrLostData(other));
  }

  /** Counts that the run reached a rare path (see rare_paths.ts). */
  sometimes(name: string): void {
    this.reached.set(name, (this.reached.get(name) ?? 0) + 1);
  }

  trace(line: string): void {
    const text = `${this.timeline.now_ms.toFixed(3)} ${line}`;
    this.#unhashed += text;
    if (this.#unhashed.length > UNHASHED_MAX) this.#hashTrace();
    this.#onTrace?.(text);
  }

  /** Shows a line in the trace, but leaves it out of the hash, because it may differ between two runs of a seed. */
  remark(line: string): void {
    this.#onTrace?.(`${this.timeline.now_ms.toFixed(3)} ${line}`);
  }

  traceHash(): string {
    this.#hashTrace();
    return this.#hash.copy().digest('hex');
  }

  #hashTrace(): void {
    this.#hash.update(this.#unhashed);
    this.#unhashed = '';
  }

  report(error: unknown): void {
    this.failure ??= error instanceof Error ? error : new Error(String(error));
  }

  violation(message: string): void {
    this.report(new Violation(this.timeline.now_ms, message));
  }

  /** Runs a check, and records any error that it throws as the run's failure. */
  guard(check: () => void): void {
    try {
      check();
    } catch (error) {
      this.report(error);
    }
  }
}
