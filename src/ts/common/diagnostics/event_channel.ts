import { type Channel, channel } from 'node:diagnostics_channel';
import { shared } from '../copies.js';

/**
 * A typed channel of node:diagnostics_channel. Components publish events here, so they need not depend on a metrics or
 * tracing library. Publishing costs almost nothing while there are no subscribers.
 */
export class EventChannel<T> {
  readonly name: string;
  readonly #channel: Channel;
  /** The latest event that any copy of the package has published. */
  readonly #latest: { event: T | undefined };

  constructor(name: string) {
    this.name = name;
    this.#channel = channel(name);
    this.#latest = shared(`channel ${name}`, { event: undefined });
  }

  /** Whether the channel has subscribers. Check it before building a message on a hot path. */
  get active(): boolean {
    return this.#channel.hasSubscribers;
  }

  /** Passes an event to all subscribers, synchronously. */
  publish(message: T): void {
    if (!this.#channel.hasSubscribers) return;
    this.#latest.event = message;
    this.#channel.publish(message);
  }

  /** Calls `listener` synchronously for each event. Returns a function that unsubscribes it. */
  subscribe(listener: (message: T) => void): () => void {
    const onMessage = (message: unknown): void => {
      if (this.#isCurrent(message)) listener(message);
    };
    this.#channel.subscribe(onMessage);
    return () => {
      this.#channel.unsubscribe(onMessage);
    };
  }

  /** Filters out messages that other code publishes under the same channel name, whose type is unknown. */
  #isCurrent(message: unknown): message is T {
    return message === this.#latest.event;
  }
}
