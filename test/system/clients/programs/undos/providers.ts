/** The providers of generated workflows. They act once for each key, and a known key gets its first answer even after its undo. */
import type { Call, History, ProviderRequest } from './history.js';

/** How the providers treat one request. One that loses its reply acts, and answers with an error. */
export type Fault = 'none' | 'down' | 'loses reply' | 'refuses';

/** What the campaign decides for each request. */
export interface Weather {
  faultOf(call: Call): Fault;
  /** Runs while the request waits: before it takes effect, and again afterwards. */
  disturb(call: Call): Promise<void>;
}

/** The providers of one wave. */
export class Providers {
  readonly #history: History;
  readonly #weather: Weather;
  readonly #answers = new Map<string, number>();
  readonly #latest_runs = new Map<string, number>();
  readonly #rankOf: (run: string) => number;

  /** `rankOf` gives later runs higher numbers. */
  constructor(history: History, weather: Weather, rankOf: (run: string) => number) {
    this.#history = history;
    this.#weather = weather;
    this.#rankOf = rankOf;
  }

  async answer(request: ProviderRequest): Promise<{ status: number; body: number }> {
    const { id, run, key } = request;
    const call: Call = { arrived_at: this.#history.now(), answered_at: Infinity, fate: 'pending', ...request };
    this.#history.calls.push(call);
    this.#latest_runs.set(id, Math.max(this.#latest_runs.get(id) ?? 0, this.#rankOf(run)));
    await this.#weather.disturb(call);
    const fault = this.#weather.faultOf(call);
    const fate = this.#fateOf(call, fault);
    call.fate = fate;
    if (fate === 'accepted' && !this.#answers.has(key)) this.#answers.set(key, this.#act(call));
    await this.#weather.disturb(call);
    call.answered_at = this.#history.now();
    if (fate === 'accepted' && fault !== 'loses reply') return { status: 200, body: this.#answers.get(key) ?? 0 };
    return { status: fate === 'refused' ? 422 : 503, body: 0 };
  }

  /**
   * No workflow can undo a request that arrives after its undo, so the request of a run that another has overtaken gets
   * lost instead. The checker demands a kill or a lost lease for each of them.
   */
  #fateOf({ id, run, key }: Call, fault: Fault): Call['fate'] {
    if (this.#rankOf(run) < (this.#latest_runs.get(id) ?? 0)) return 'late';
    if (fault === 'refuses' && !this.#answers.has(key)) return 'refused';
    return fault === 'down' ? 'down' : 'accepted';
  }

  #act(call: Call): number {
    const { effects } = this.#history;
    const now = this.#history.now();
    if (call.action_key === undefined) effects.push({ call, number: now, made_at: now, undone_at: Infinity });
    const undone = effects.find((effect) => effect.call.key === call.action_key);
    if (undone !== undefined) undone.undone_at = Math.min(undone.undone_at, now);
    return now;
  }
}
