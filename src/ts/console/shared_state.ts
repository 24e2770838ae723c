import { useLayoutEffect, useState } from 'preact/hooks';

/** A value that any code can set. Components that read it with {@link useShared} render again when it changes. */
export class SharedState<Value> {
  readonly listeners = new Set<() => void>();
  #value: Value;

  constructor(value: Value) {
    this.#value = value;
  }

  get value(): Value {
    return this.#value;
  }

  set(value: Value): void {
    this.#value = value;
    for (const listener of this.listeners) listener();
  }
}

/** Returns the current value, and subscribes the component to its changes. */
export function useShared<Value>(state: SharedState<Value>): Value {
  const [, render] = useState({});
  useLayoutEffect(() => {
    const listener = (): void => render({});
    state.listeners.add(listener);
    return () => state.listeners.delete(listener);
  }, [state]);
  return state.value;
}
