/**
 * The consumers of a topic as the leading scheduler knows them: who lives, how busy each is, what each weighs. Without clock
 * or timers: the caller says what time it is, in milliseconds of a clock that never goes back.
 */
import type { ConsumerConfig, Topic } from '../config/schema.js';
import { type Endpoint, encodeAddr } from '../protocol/address.js';
import { LoadWindow, loadOf, type ReportedLoad } from './load_window.js';
import { type WeightSettings, weigh } from './weights.js';

/**
 * Each change of weights goes half as far of its way as the one before: queues cannot be cut, and where that leaves somebody
 * overloaded they must not be moved for ever. After as long without a change the next one goes twice as far again.
 */
const GAIN_RECOVERY_MS = 300_000;
/** A consumer is not dead for one report that was lost, or came late. */
const REPORTS_MISSED = 3;

/** Settings of a topic that the balance depends on. */
export type BalanceSettings = WeightSettings &
  Pick<
    Topic,
    | 'scheduler_get_scale_interval_s'
    | 'scheduler_hash_keep_time_s'
    | 'scheduler_load_balance_interval_s'
    | 'scheduler_load_sticky'
    | 'scheduler_load_use_proc_used_ratio'
  >;

/** What a round came to. */
export interface Round {
  /** Consumers that were found dead, and dead ones that are back. */
  readonly died: readonly Endpoint[];
  readonly revived: readonly Endpoint[];
  /** Living consumers whose weight changed. */
  readonly reweighed: number;
}

/** A consumer, for status pages. */
export interface ConsumerState {
  readonly addr: Endpoint;
  readonly alive: boolean;
  readonly weight: number;
  readonly initial: number;
  readonly load: number | null;
  /** Since its last report, null if there was none. */
  readonly silent_ms: number | null;
}

interface Member {
  readonly addr: Endpoint;
  initial: number;
  weight: number;
  alive: boolean;
  load: LoadWindow;
  /** When it could first be expected to report. */
  expected_ms: number;
  reported_ms: number | null;
}

/** See the head of this file. */
export class Balance {
  /** Ascending by the number of the address, as replies list them. */
  #members = new Map<bigint, Member>();
  #settings: BalanceSettings;
  #began_ms: number;
  #next_round_ms: number;
  #ready = false;
  /** Of the next change of weights, and when it was set. */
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

  /** This scheduler leads from now on: what it heard earlier is old, and who is silent has yet to find it. */
  begin(now_ms: number): void {
    this.#began_ms = now_ms;
    this.#next_round_ms = now_ms + this.#settings.scheduler_load_balance_interval_s * 1_000;
    this.#ready = this.#members.size === 0;
    this.#gain = 1;
    for (const [code, { addr, initial }] of this.#members) this.#members.set(code, newMember(addr, initial, now_ms));
  }

  /** Takes a changed configuration over. What is known of consumers that stay is kept. */
  configure(consumers: readonly ConsumerConfig[], settings: BalanceSettings, now_ms: number): void {
    this.#settings = settings;
    this.#next_round_ms = Math.min(this.#next_round_ms, now_ms + settings.scheduler_load_balance_interval_s * 1_000);
    const members = new Map<bigint, Member>();
    let moved = false;
    const coded = consumers.map(({ addr, scale }) => ({ addr, scale, code: encodeAddr(addr) }));
    for (const { addr, scale, code } of coded.sort((a, b) => (a.code < b.code ? -1 : 1))) {
      const known = this.#members.get(code);
      const member = known ?? newMember(addr, scale, now_ms);
      moved ||= known?.initial !== scale;
      if (member.initial !== scale) {
        if (member.alive) member.weight = member.initial === 0 ? scale : (member.weight * scale) / member.initial;
        member.initial = scale;
      }
      members.set(code, member);
    }
    moved ||= members.size < this.#members.size;
    this.#members = members;
    if (moved) this.#startOver();
  }

  /** Takes the load of a consumer; whether the consumer is one of the topic's. */
  report(addr: Endpoint, load: ReportedLoad, now_ms: number): boolean {
    const member = this.#members.get(encodeAddr({ ip: addr.ip, port: addr.port }));
    if (member === undefined) return false;
    const { scheduler_load_sticky, scheduler_load_use_proc_used_ratio } = this.#settings;
    member.load.add(loadOf(load, scheduler_load_use_proc_used_ratio), scheduler_load_sticky);
    member.reported_ms = now_ms;
    this.#ready ||= [...this.#members.values()].every(({ reported_ms }) => reported_ms !== null);
    return true;
  }

  /**
   * Whether it is known who lives: all have reported, or had the time to. Until then consumers better keep the weights that
   * they have: the dead ones of before would come back for a while.
   */
  get ready(): boolean {
    return this.#ready;
  }

  /** Looks at the consumers if that is due; null if it is not. */
  tick(now_ms: number): Round | null {
    if (now_ms < this.#next_round_ms) return null;
    this.#next_round_ms = now_ms + this.#settings.scheduler_load_balance_interval_s * 1_000;
    // If none was heard it is more likely that this scheduler was deaf, or stood still, than that all are gone.
    if (![...this.#members.values()].some((member) => this.#isHeard(member, now_ms))) {
      this.begin(now_ms);
      return { died: [], revived: [], reweighed: 0 };
    }
    const changed = this.#updateLiving(now_ms);
    this.#ready ||= now_ms - this.#began_ms >= this.#keep_ms;
    return { ...changed, reweighed: this.#reweigh(now_ms) };
  }

  /** Everybody's weight: 0 for the dead, whole numbers of at least 1 for the others unless configured otherwise. */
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

  /** Consumers that live, and all. */
  get counts(): { readonly alive: number; readonly all: number } {
    return { alive: [...this.#members.values()].filter(({ alive }) => alive).length, all: this.#members.size };
  }

  get #keep_ms(): number {
    const { scheduler_hash_keep_time_s, scheduler_get_scale_interval_s } = this.#settings;
    return Math.max(scheduler_hash_keep_time_s, REPORTS_MISSED * scheduler_get_scale_interval_s) * 1_000;
  }

  #isHeard({ reported_ms, expected_ms }: Member, now_ms: number): boolean {
    return now_ms - (reported_ms ?? expected_ms) < this.#keep_ms;
  }

  #updateLiving(now_ms: number): Pick<Round, 'died' | 'revived'> {
    const died: Endpoint[] = [];
    const revived: Endpoint[] = [];
    for (const member of this.#members.values()) {
      const alive = this.#isHeard(member, now_ms);
      if (alive === member.alive) continue;
      (alive ? revived : died).push(member.addr);
      member.alive = alive;
      member.weight = alive ? member.initial : 0;
      member.load = new LoadWindow();
    }
    if (died.length + revived.length > 0) this.#startOver();
    return { died, revived };
  }

  #reweigh(now_ms: number): number {
    const rest_ms = now_ms - this.#gain_set_ms;
    if (this.#gain < 1 && rest_ms >= GAIN_RECOVERY_MS) this.#setGain(this.#gain * 2, now_ms);
    // One that is configured to get nothing does not take part.
    const living = [...this.#members.values()].filter(({ alive, initial }) => alive && initial > 0);
    const weights = weigh(
      living.map(({ initial, weight, load }) => ({ initial, weight, load: load.settled })),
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

  /** Queues went elsewhere for other reasons than load. */
  #startOver(): void {
    this.#gain = 1;
    this.#restartLoads();
  }

  #restartLoads(): void {
    for (const { load } of this.#members.values()) load.restart();
  }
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
  };
}
