/**
 * Decides which of a topic's consumers are alive, and what weight each gets. Consumers periodically report their load.
 * A consumer's weight determines its fraction of the queues. Configuration files and the wire protocol call it `scale`.
 */
import type { ConsumerConfig, Topic } from '../config/schema.js';
import { type Endpoint, encodeAddr } from '../protocol/address.js';
import { LoadWindow, loadOf, type ReportedLoad } from './load_window.js';
import { type WeightSettings, weigh } from './weights.js';

/**
 * The gain is the fraction of the computed weight correction that is applied. Queues are indivisible, so there may be
 * no weights that balance the load. Each reweighting therefore halves the gain, which keeps queues from moving back and
 * forth forever. After this long without a reweighting, the gain doubles again.
 */
const GAIN_RECOVERY_MS = 300_000;
/**
 * A consumer is declared dead only after at least this many report intervals without a report, so one lost or late
 * report is harmless.
 */
const REPORTS_MISSED = 3;
/** Processes that are remembered for one consumer; the oldest one is dropped first. */
const PROCESSES_MAX = 16;

/** The topic settings that balancing depends on. */
export type BalanceSettings = WeightSettings &
  Pick<
    Topic,
    | 'scheduler_get_scale_interval_s'
    | 'scheduler_hash_keep_time_s'
    | 'scheduler_load_balance_interval_s'
    | 'scheduler_load_sticky'
    | 'scheduler_load_use_proc_used_ratio'
  >;

/** The outcome of one balancing round. */
export interface Round {
  /** The consumers that this round declared dead. */
  readonly died: readonly Endpoint[];
  /** The consumers that had been declared dead and have reported again. */
  readonly revived: readonly Endpoint[];
  /** The number of live consumers whose weight changed. */
  readonly reweighed: number;
}

/** One consumer's entry on the status page. */
export interface ConsumerState {
  readonly addr: Endpoint;
  readonly alive: boolean;
  readonly weight: number;
  /** The configured weight. */
  readonly initial: number;
  readonly load: number | null;
  /** The time since the last report, or null if there was none. */
  readonly silent_ms: number | null;
}

interface Member {
  readonly addr: Endpoint;
  /** The configured weight. */
  initial: number;
  weight: number;
  alive: boolean;
  load: LoadWindow;
  /** When tracking of this consumer began. Until the consumer's first report, its timeout counts from this time. */
  expected_ms: number;
  reported_ms: number | null;
  /** When each process with this address last reported, by process id. Null once that process has stopped. */
  readonly processes: Map<bigint, number | null>;
  /** The consumer has stopped gracefully, and has not reported since. */
  has_left: boolean;
}

/**
 * Tracks the liveness, load and weight of one topic's consumers on the leading scheduler. It has no clock or timers:
 * the caller passes monotonic time in milliseconds.
 */
export class Balance {
  /** The consumers by encoded address, in ascending order. GetAddrScale responses list them in this order. */
  #members = new Map<bigint, Member>();
  #settings: BalanceSettings;
  #began_ms: number;
  #next_round_ms: number;
  #ready = false;
  /** The fraction of the full correction that the next reweighting applies. */
  #gain = 1;
  #gain_set_ms: number;

  constructor(consumers: readonly ConsumerConfig[], settings: BalanceSettings, now_ms: number) {
    this.#settings = settings;
    this.#began_ms = now_ms;
    this.#next_round_ms = now_ms;
    this.#gain_set_ms = now_ms;
    this.configure(consumers, settings, now_ms);
    this.begin(now_ms);
  }

  /**
   * Resets all state for a new term as leader. Reports from an earlier term are stale, so they are dropped. Every
   * consumer counts as alive and gets a full timeout in which to find the new leader.
   */
  begin(now_ms: number): void {
    this.#began_ms = now_ms;
    this.#next_round_ms = now_ms + this.#settings.scheduler_load_balance_interval_s * 1_000;
    this.#ready = this.#members.size === 0;
    this.#gain = 1;
    for (const [code, { addr, initial }] of this.#members) this.#members.set(code, newMember(addr, initial, now_ms));
  }

  /** Applies a changed configuration, keeping the state of the consumers that remain. */
  configure(consumers: readonly ConsumerConfig[], settings: BalanceSettings, now_ms: number): void {
    this.#settings = settings;
    this.#next_round_ms = Math.min(this.#next_round_ms, now_ms + settings.scheduler_load_balance_interval_s * 1_000);
    const members = new Map<bigint, Member>();
    let queues_move = false;
    const coded = consumers.map(({ addr, scale }) => ({ addr, scale, code: encodeAddr(addr) }));
    for (const { addr, scale, code } of coded.sort((a, b) => (a.code < b.code ? -1 : 1))) {
      const known = this.#members.get(code);
      const member = known ?? newMember(addr, scale, now_ms);
      queues_move ||= known?.initial !== scale;
      if (member.initial !== scale) {
        if (member.alive) member.weight = member.initial === 0 ? scale : (member.weight * scale) / member.initial;
        member.initial = scale;
      }
      members.set(code, member);
    }
    queues_move ||= members.size < this.#members.size;
    this.#members = members;
    if (queues_move) this.#startOver();
  }

  /** Records a consumer's load. Returns false if the consumer is not configured for the topic. */
  report(addr: Endpoint, load: ReportedLoad, now_ms: number, process_id = 0n): boolean {
    const member = this.#members.get(encodeAddr({ ip: addr.ip, port: addr.port }));
    if (member === undefined) return false;
    if (member.processes.get(process_id) === null) return true;
    recordProcess(member, process_id, now_ms);
    // Waiting for the next round would make a restarted consumer drop the queues that it has just begun to serve.
    if (member.has_left) this.#setAlive(member, true);
    member.has_left = false;
    const { scheduler_load_sticky, scheduler_load_use_proc_used_ratio } = this.#settings;
    // The consumer's load follows its moving average only once the two differ by more than `scheduler_load_sticky`.
    member.load.add(loadOf(load, scheduler_load_use_proc_used_ratio), scheduler_load_sticky);
    member.reported_ms = now_ms;
    this.#ready ||= [...this.#members.values()].every(({ reported_ms }) => reported_ms !== null);
    return true;
  }

  /**
   * Records that a process has stopped gracefully. Its consumer gets weight 0, unless another process reports from the
   * same address. Returns whether the weights have changed.
   */
  leave(addr: Endpoint, process_id: bigint, now_ms: number): boolean {
    const member = this.#members.get(encodeAddr({ ip: addr.ip, port: addr.port }));
    if (member === undefined || member.has_left || process_id === 0n) return false;
    recordProcess(member, process_id, null);
    const since_ms = now_ms - REPORTS_MISSED * this.#settings.scheduler_get_scale_interval_s * 1_000;
    if ([...member.processes.values()].some((at_ms) => at_ms !== null && at_ms > since_ms)) return false;
    member.has_left = true;
    this.#setAlive(member, false);
    return true;
  }

  /**
   * True once every consumer has reported or timed out. Until then dead consumers still count as alive, and `scales`
   * would give them queues, so consumers should keep the weights that they already have.
   */
  get ready(): boolean {
    return this.#ready;
  }

  /** Runs a balancing round if one is due. Returns null otherwise. */
  tick(now_ms: number): Round | null {
    if (now_ms < this.#next_round_ms) return null;
    this.#next_round_ms = now_ms + this.#settings.scheduler_load_balance_interval_s * 1_000;
    // If no consumer reported, this scheduler was probably partitioned or stalled, so it declares none dead.
    if (![...this.#members.values()].some((member) => this.#reportedRecently(member, now_ms))) {
      this.begin(now_ms);
      return { died: [], revived: [], reweighed: 0 };
    }
    const changed = this.#updateLiving(now_ms);
    this.#ready ||= now_ms - this.#began_ms >= this.#keep_ms;
    return { ...changed, reweighed: this.#reweigh(now_ms) };
  }

  /**
   * Returns all weights as integers: 0 for a dead consumer, and at least 1 for a live consumer unless its configured
   * weight is 0.
   */
  scales(): { readonly addr: Endpoint; readonly scale: number }[] {
    return [...this.#members.values()].map(({ addr, weight, alive, initial }) => ({
      addr,
      scale: alive ? Math.max(Math.min(1, initial), Math.round(weight)) : 0,
    }));
  }

  state(now_ms: number): ConsumerState[] {
    return [...this.#members.values()].map(({ addr, alive, weight, initial, load, reported_ms }) => ({
      addr,
      alive,
      weight: Math.round(weight),
      initial,
      load: load.load === null ? null : Math.round(load.load * 10) / 10,
      silent_ms: reported_ms === null ? null : Math.round(now_ms - reported_ms),
    }));
  }

  /** The numbers of live and of configured consumers. */
  get counts(): { readonly alive: number; readonly all: number } {
    return { alive: [...this.#members.values()].filter(({ alive }) => alive).length, all: this.#members.size };
  }

  /**
   * How long a consumer counts as alive without a report: the configured timeout (`scheduler_hash_keep_time_s`), but at
   * least REPORTS_MISSED report intervals (`scheduler_get_scale_interval_s`).
   */
  get #keep_ms(): number {
    const { scheduler_hash_keep_time_s, scheduler_get_scale_interval_s } = this.#settings;
    return Math.max(scheduler_hash_keep_time_s, REPORTS_MISSED * scheduler_get_scale_interval_s) * 1_000;
  }

  #reportedRecently({ reported_ms, expected_ms }: Member, now_ms: number): boolean {
    return now_ms - (reported_ms ?? expected_ms) < this.#keep_ms;
  }

  #updateLiving(now_ms: number): Pick<Round, 'died' | 'revived'> {
    const died: Endpoint[] = [];
    const revived: Endpoint[] = [];
    for (const member of this.#members.values()) {
      const alive = !member.has_left && this.#reportedRecently(member, now_ms);
      if (alive === member.alive) continue;
      (alive ? revived : died).push(member.addr);
      this.#setAlive(member, alive);
    }
    return { died, revived };
  }

  #setAlive(member: Member, alive: boolean): void {
    member.alive = alive;
    member.weight = alive ? member.initial : 0;
    member.load = new LoadWindow();
    this.#startOver();
  }

  #reweigh(now_ms: number): number {
    const rest_ms = now_ms - this.#gain_set_ms;
    if (this.#gain < 1 && rest_ms >= GAIN_RECOVERY_MS) this.#setGain(this.#gain * 2, now_ms);
    // A consumer with a configured weight of 0 is not balanced.
    const living = [...this.#members.values()].filter(({ alive, initial }) => alive && initial > 0);
    const weights = weigh(
      living.map(({ initial, weight, load }) => ({ initial, weight, load: load.balancing_load })),
      this.#settings,
      this.#gain,
    );
    let reweighed = 0;
    for (const [i, member] of living.entries()) {
      const weight = weights[i] ?? member.weight;
      if (Math.abs(weight - member.weight) > 1e-9) reweighed += 1;
      member.weight = weight;
    }
    if (reweighed > 0) {
      this.#setGain(this.#gain / 2, now_ms);
      this.#restartLoads();
    }
    return reweighed;
  }

  #setGain(gain: number, now_ms: number): void {
    this.#gain = gain;
    this.#gain_set_ms = now_ms;
  }

  /**
   * Resets the gain and discards the load samples. Called when a consumer dies, returns or is reconfigured, because
   * queues then move and the samples no longer apply.
   */
  #startOver(): void {
    this.#gain = 1;
    this.#restartLoads();
  }

  #restartLoads(): void {
    for (const { load } of this.#members.values()) load.restart();
  }
}

function recordProcess({ processes }: Member, process_id: bigint, reported_ms: number | null): void {
  processes.set(process_id, reported_ms);
  const [oldest] = processes.keys();
  if (oldest !== undefined && processes.size > PROCESSES_MAX) processes.delete(oldest);
}

function newMember(addr: Endpoint, initial: number, now_ms: number): Member {
  return {
    addr: { ip: addr.ip, port: addr.port },
    initial,
    weight: initial,
    alive: true,
    load: new LoadWindow(),
    expected_ms: now_ms,
    reported_ms: null,
    processes: new Map(),
    has_left: false,
  };
}
