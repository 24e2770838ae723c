/** Sends the calls of each queue to the node that leads it, which saves a network hop. */
import { now, startTimer, stopTimer } from '../base/clock.js';
import type { Endpoint } from './endpoint.js';

/** Beyond this many queues, the oldest one is forgotten. */
const QUEUES_MAX = 1_000;
/** A queue's calls wait this long for a stream to its leader, so a dead server delays them only a little. */
const OPENING_MS_MAX = 100;
/** The client looks for an unknown node this often at most, because it may not have the node's URL. */
const SEARCH_MS = 60_000;
/** A leader that has failed gets no calls for this long, although other nodes may still reach it. */
const AVOID_MS = 5_000;

/**
 * Each node gives its name when a stream opens, and a relayed reply names the leader. This class matches the two.
 * A reply cannot give a URL instead, because a node does not know how the client reaches the other nodes.
 */
export class Leaders {
  readonly #endpoints: readonly Endpoint[];
  readonly #headers: Readonly<Record<string, string>>;
  /** The name of each queue's leader. */
  readonly #names = new Map<string, string>();
  readonly #avoided_until_ms = new Map<Endpoint, number>();
  /** The node that the client has last looked for. */
  #search = { name: '', until_ms: 0 };
  #opening: Promise<void> | undefined;

  constructor(endpoints: readonly Endpoint[], headers: Readonly<Record<string, string>>) {
    this.#endpoints = endpoints;
    this.#headers = headers;
  }

  /** The server that leads a queue, if a stream to it is open. */
  endpointFor(queue: string): Endpoint | undefined {
    const name = this.#names.size === 0 ? undefined : this.#names.get(queue);
    return name === undefined ? undefined : this.#find(name);
  }

  /** A promise to await before `endpointFor`, if a stream to the leader may be about to open. */
  openingFor(queue: string): Promise<void> | undefined {
    return this.#opening !== undefined && this.#names.has(queue) ? this.#opening : undefined;
  }

  /** Records the leader that a relayed reply has named. Returns whether the next call may go to that node. */
  noteRelayed(queue: string, name: string): boolean {
    if (this.#endpoints.length === 1) return false;
    const [oldest] = this.#names.size === QUEUES_MAX && !this.#names.has(queue) ? this.#names.keys() : [];
    if (oldest !== undefined) this.#names.delete(oldest);
    this.#names.set(queue, name);
    if (this.#find(name) !== undefined) return true;
    if (this.#opening !== undefined) return false;
    const searches = name !== this.#search.name || now() >= this.#search.until_ms;
    if (searches) this.#search = { name, until_ms: now() + SEARCH_MS };
    const candidates = this.#endpoints.filter((each) => (searches || each.node_name === name) && this.#mayUse(each));
    const openings = candidates.flatMap((each) => each.openStream(this.#headers) ?? []);
    if (openings.length > 0) this.#opening = this.#awaitLeader(name, openings);
    return openings.length > 0;
  }

  /** Keeps calls away from a leader that has failed. */
  avoid(endpoint: Endpoint): void {
    this.#avoided_until_ms.set(endpoint, now() + AVOID_MS);
  }

  #find(name: string): Endpoint | undefined {
    return this.#endpoints.find((each) => each.node_name === name && each.has_stream && this.#mayUse(each));
  }

  #mayUse(endpoint: Endpoint): boolean {
    return (this.#avoided_until_ms.get(endpoint) ?? 0) <= now();
  }

  async #awaitLeader(name: string, openings: readonly Promise<unknown>[]): Promise<void> {
    let timer: NodeJS.Timeout | undefined;
    await new Promise<unknown>((resolve) => {
      timer = startTimer(() => resolve(undefined), OPENING_MS_MAX);
      for (const opening of openings) void opening.then(() => this.#find(name) && resolve(undefined));
      void Promise.all(openings).then(resolve);
    });
    stopTimer(timer);
    this.#opening = undefined;
  }
}
