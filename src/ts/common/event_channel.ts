/**
 * Typed channels of node:diagnostics_channel: what happens is told to whoever wants to know, metrics and traces for
 * example, and costs next to nothing while nobody does. So the parts that tell depend on no such library.
 */
import { type Channel, channel } from 'node:diagnostics_channel';

/** One channel. */
export class EventChannel<T> {
  readonly name: string;
  readonly #channel: Channel;
  #current: T | undefined;

  constructor(name: string) {
    this.name = name;
    this.#channel = channel(name);
  }

  /** Whether anybody listens: look before you build a message for each item. */
  get active(): boolean {
    return this.#channel.hasSubscribers;
  }

  publish(message: T): void {
    if (!this.#channel.hasSubscribers) return;
    this.#current = message;
    this.#channel.publish(message);
  }

  /** Calls `listener` at each event, before what it tells goes on. Returns what ends that. */
  subscribe(listener: (message: T) => void): () => void {
    const onMessage = (message: unknown): void => {
      if (this.#isCurrent(message)) listener(message);
    };
    this.#channel.subscribe(onMessage);
    return () => {
      this.#channel.unsubscribe(onMessage);
    };
  }

  /** Others could publish on a channel of this name as well. */
  #isCurrent(message: unknown): message is T {
    return message === this.#current;
  }
}
