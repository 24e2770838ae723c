/** Puts a waiter in line, and returns the function that takes it out. `onEnd` may run at once. */
type Enter<Result> = (onEnd: (result: Result | null) => void, has_stood_by: boolean) => () => void;

/**
 * Lets one of a worker's channels at a partition stand in line at a time. The others stand by, so that the worker gets
 * one share of a burst like any other.
 */
export class ChannelTurns {
  /** By worker and partition: the functions that put the other channels in line. */
  readonly #standing_by = new Map<string, Set<() => void>>();
  #count = 0;

  /** The number of channels that stand by. */
  get count(): number {
    return this.#count;
  }

  /** Calls `enter` once no other channel with this key is in line. The result ends the wait, and `onEnd` then gets null. */
  wait<Result>(key: string, enter: Enter<Result>, onEnd: (result: Result | null) => void): () => void {
    const onLeft = (result: Result | null): void => {
      onEnd(result);
      // The line first serves the other workers.
      queueMicrotask(() => this.#passTurn(key));
    };
    const others = this.#standing_by.get(key);
    if (others === undefined) {
      this.#standing_by.set(key, new Set());
      return enter(onLeft, false);
    }
    let leaveLine: (() => void) | undefined;
    const takeTurn = (): void => {
      leaveLine = enter(onLeft, true);
    };
    others.add(takeTurn);
    this.#count += 1;
    return () => {
      if (!others.delete(takeTurn)) return leaveLine?.();
      this.#count -= 1;
      onEnd(null);
    };
  }

  #passTurn(key: string): void {
    const others = this.#standing_by.get(key);
    const [takeTurn] = others ?? [];
    if (takeTurn === undefined) this.#standing_by.delete(key);
    else {
      others?.delete(takeTurn);
      this.#count -= 1;
      takeTurn();
    }
  }
}
