/** Finds, among a client's servers, the node that leads each busy queue. Calls to that node save a network hop. */
import type { Endpoint } from './endpoint.js';
import { queueOfPath } from './stream_opener.js';

/** A queue moves to another server after this many relayed calls. A short script thus stays at its first server. */
const RELAYED_CALLS_MIN = 200;
/** Beyond this many queues, the oldest one is forgotten. */
const QUEUES_MAX = 1_000;

interface Search {
  /** Undefined until the queue has moved. */
  endpoint: Endpoint | undefined;
  relayed: number;
  /** It doubles with each move, because the client may not have the leader's URL. */
  relayed_max: number;
}

/** Tries the servers in turn, until one of them no longer relays a queue's calls. It needs no address of any node. */
export class Leaders {
  readonly #endpoints: readonly Endpoint[];
  readonly #headers: Readonly<Record<string, string>>;
  readonly #searches = new Map<string, Search>();

  constructor(endpoints: readonly Endpoint[], headers: Readonly<Record<string, string>>) {
    this.#endpoints = endpoints;
    this.#headers = headers;
  }

  /** The server to which the queue of a request has moved, if any. */
  endpointFor(path: string): Endpoint | undefined {
    return this.#searches.size === 0 ? undefined : this.#searches.get(queueOfPath(path))?.endpoint;
  }

  /** Counts a reply on a server's stream. A queue moves only to an open stream, so a dead server delays no call. */
  noteReply(endpoint: Endpoint, queue: string, is_relayed: boolean): void {
    const search = this.#searches.get(queue) ?? (is_relayed ? this.#add(queue) : undefined);
    if (search === undefined) return;
    search.relayed = is_relayed ? search.relayed + 1 : 0;
    if (!is_relayed) search.relayed_max = RELAYED_CALLS_MIN;
    if (search.relayed < search.relayed_max) return;
    const at = this.#endpoints.indexOf(endpoint);
    const others = [...this.#endpoints.slice(at + 1), ...this.#endpoints.slice(0, at)];
    const next = others.find((each) => each.prepareStream(this.#headers));
    if (next === undefined) return;
    search.endpoint = next;
    search.relayed = 0;
    search.relayed_max *= 2;
  }

  /** Takes all queues away from a server that has failed. */
  leave(endpoint: Endpoint): void {
    for (const search of this.#searches.values()) if (search.endpoint === endpoint) search.endpoint = undefined;
  }

  #add(queue: string): Search {
    const search = { endpoint: undefined, relayed: 0, relayed_max: RELAYED_CALLS_MIN };
    const [oldest] = this.#searches.size === QUEUES_MAX ? this.#searches.keys() : [];
    if (oldest !== undefined) this.#searches.delete(oldest);
    this.#searches.set(queue, search);
    return search;
  }
}
