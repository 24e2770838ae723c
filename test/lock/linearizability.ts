/**
 * Checks that the history of one key is linearizable: its operations can be ordered so that each takes effect between
 * its call and its response, and every response matches the sequential rules. An operation without a response may take
 * effect at any time after its call, or never.
 *
 * The checker uses Wing and Gong's backtracking search, with Lowe's memoization. It applies any operation that no
 * remaining operation must precede, and backtracks when a response does not match. Each pair (applied operations,
 * state) is visited once.
 */

/** A requested operation. Written values are unique within a history, so a value identifies its write. */
export type Operation =
  | { readonly type: 'get' }
  /** `expected` is the required version. 0n requires a missing key, and null matches any version. */
  | { readonly type: 'set'; readonly value: string; readonly expected: bigint | null }
  | { readonly type: 'delete'; readonly expected: bigint | null }
  /** Takes the lock if the key is missing. The lease lasts at least `lease_ms` from the call. */
  | { readonly type: 'acquire'; readonly value: string; readonly lease_ms: number };

/** The response to an operation. */
export type Answer =
  | { readonly type: 'found'; readonly value: string; readonly version: bigint }
  | { readonly type: 'missing' }
  | { readonly type: 'written'; readonly version: bigint }
  | { readonly type: 'refused' };

/** One operation of a history. All times come from the same clock. */
export interface Event {
  readonly operation: Operation;
  readonly called_ms: number;
  /** Null if the outcome is unknown. */
  readonly answer: Answer | null;
  /** Infinity if there was no response. */
  readonly answered_ms: number;
}

/** The index of the write that produced the key's value, or -1 if the key is missing. */
type State = number;
const MISSING: State = -1;
const LINES_SHOWN = 10;

/** Returns null if the history is linearizable, and otherwise a description of the longest valid order. */
export function checkLinearizable(history: readonly Event[]): string | null {
  return new Search(history).run();
}

class Search {
  readonly #events: readonly Event[];
  /** By written value: its version, if any response revealed it. */
  readonly #versions = new Map<string, bigint>();
  readonly #writers = new Map<string, number>();
  readonly #visited = new Set<string>();
  #longest: readonly number[] = [];

  constructor(history: readonly Event[]) {
    this.#events = history.toSorted((a, b) => a.called_ms - b.called_ms);
    for (const [index, { operation, answer }] of this.#events.entries()) {
      if (answer?.type === 'found') this.#versions.set(answer.value, answer.version);
      if (operation.type !== 'set' && operation.type !== 'acquire') continue;
      if (this.#writers.has(operation.value)) throw new Error(`the value ${operation.value} is written twice`);
      this.#writers.set(operation.value, index);
      if (answer?.type === 'written') this.#versions.set(operation.value, answer.version);
    }
  }

  run(): string | null {
    if (this.#search()) return null;
    const text = (index: number): string => `  ${JSON.stringify(this.#events[index], bigintAsText)}`;
    const next = this.#candidates(new Set(this.#longest));
    const order = this.#longest.slice(-LINES_SHOWN).map(text).join('\n');
    return `after\n${order}\nnone of these fits:\n${next.map(text).join('\n')}`;
  }

  /** Searches depth first. It is iterative, because long histories would overflow the stack. */
  #search(): boolean {
    const order: number[] = [];
    const linearized = new Set<number>();
    const steps: [number, State][][] = [this.#moves(linearized, MISSING)];
    while (!this.#allAnswered(linearized)) {
      const moves = steps.at(-1);
      if (moves === undefined) return false;
      const move = moves.pop();
      if (move === undefined) {
        steps.pop();
        const undone = order.pop();
        if (undone !== undefined) linearized.delete(undone);
        continue;
      }
      const [index, state] = move;
      linearized.add(index);
      const key = `${state}:${keyOf(linearized)}`;
      if (this.#visited.has(key)) {
        linearized.delete(index);
        continue;
      }
      this.#visited.add(key);
      order.push(index);
      if (order.length > this.#longest.length) this.#longest = [...order];
      steps.push(this.#moves(linearized, state));
    }
    return true;
  }

  #allAnswered(linearized: ReadonlySet<number>): boolean {
    return this.#events.every(({ answer }, index) => answer === null || linearized.has(index));
  }

  /** Returns the operations that may come next: those called before any remaining operation completed. */
  #candidates(linearized: ReadonlySet<number>): number[] {
    let first_end_ms = Number.POSITIVE_INFINITY;
    const left: number[] = [];
    for (const [index, { called_ms, answered_ms }] of this.#events.entries()) {
      if (called_ms > first_end_ms) break;
      if (linearized.has(index)) continue;
      left.push(index);
      first_end_ms = Math.min(first_end_ms, answered_ms);
    }
    return left.filter((index) => (this.#events[index]?.called_ms ?? 0) <= first_end_ms);
  }

  /**
   * Returns the possible next steps. The search pops them from the end, so the operation that completed first, which is
   * the likeliest to come next, is placed last.
   */
  #moves(linearized: ReadonlySet<number>, state: State): [number, State][] {
    const end = (index: number): number => this.#events[index]?.answered_ms ?? 0;
    const candidates = this.#candidates(linearized).sort((a, b) => (end(a) === end(b) ? b - a : end(b) - end(a)));
    const isAnswered = (index: number): boolean => this.#events[index]?.answer !== null;
    const blocked = candidates.filter((index) => isAnswered(index) && this.#after(index, state).length === 0);
    // An unanswered write can be put off until a response depends on it. Otherwise the search would try every subset of
    // such writes. A response can also depend on a deletion through a second unanswered write.
    const isNeeded = (index: number, next: State): boolean =>
      this.#events[index]?.operation.type === 'delete'
        ? state !== MISSING && next === MISSING && blocked.length > 0
        : next === index && blocked.some((other) => this.#after(other, next).length > 0);
    return candidates.flatMap((index) =>
      this.#after(index, state)
        .filter((next) => isAnswered(index) || isNeeded(index, next))
        .map((next): [number, State] => [index, next]),
    );
  }

  /** Returns the possible states after the operation. Empty if its response is impossible. */
  #after(index: number, state: State): State[] {
    const event = this.#events[index];
    if (event === undefined) return [];
    const states = this.#mayHaveExpired(state, event) ? [state, MISSING] : [state];
    return [...new Set(states.flatMap((before) => this.#apply(index, event, before)))];
  }

  /** A lease may have expired if its whole length passed before the observing operation completed. */
  #mayHaveExpired(state: State, { answered_ms }: Event): boolean {
    const writer = this.#events[state];
    if (writer?.operation.type !== 'acquire') return false;
    return answered_ms >= writer.called_ms + writer.operation.lease_ms;
  }

  #apply(index: number, { operation, answer }: Event, state: State): State[] {
    if (operation.type === 'get') return this.#reads(answer, state) ? [state] : [];
    const may = operation.type === 'acquire' ? state === MISSING : this.#fulfils(operation.expected, state);
    if (answer === null || answer.type === 'refused') {
      if (answer !== null) return may ? [] : [state];
      // The outcome is unknown: the write takes effect here if its condition holds, and is refused otherwise.
      return [may ? (operation.type === 'delete' ? MISSING : index) : state];
    }
    if (!may) return [];
    return [operation.type === 'delete' ? MISSING : index];
  }

  #reads(answer: Answer | null, state: State): boolean {
    if (answer === null) return true;
    if (answer.type === 'missing') return state === MISSING;
    return (
      answer.type === 'found' && this.#writers.get(answer.value) === state && this.#versionOf(state) === answer.version
    );
  }

  #fulfils(expected: bigint | null, state: State): boolean {
    return expected === null || this.#versionOf(state) === expected;
  }

  /**
   * Returns 0n for a missing key, and undefined if no response revealed the version. No client can have sent such a
   * version as its condition.
   */
  #versionOf(state: State): bigint | undefined {
    const operation = this.#events[state]?.operation;
    if (operation === undefined) return 0n;
    return 'value' in operation ? this.#versions.get(operation.value) : undefined;
  }
}

/** Encodes a set of indexes as the length of its contiguous prefix plus the remaining indexes. */
function keyOf(linearized: ReadonlySet<number>): string {
  let prefix_length = 0;
  while (linearized.has(prefix_length)) prefix_length += 1;
  return `${prefix_length}+${[...linearized].filter((index) => index > prefix_length).sort((a, b) => a - b)}`;
}

function bigintAsText(_: string, value: unknown): unknown {
  return typeof value === 'bigint' ? String(value) : value;
}
