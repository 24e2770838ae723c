/** Single requests to one node. The SDK would retry them elsewhere, and so hide what that node answers. */
import { Agent, request } from 'node:https';
import { text } from 'node:stream/consumers';
import type { Node } from '../node.js';
import type { Credentials } from '../workload.js';

/** The reply of a node. */
export interface Reply<Body> {
  readonly status: number;
  readonly body: Body;
}

/** Calls the routes of one queue. */
export class NodeApi {
  readonly #agent: Agent;
  readonly #headers: Record<string, string>;
  readonly #queue: string;

  constructor({ apiKey, tls }: Credentials, queue: string) {
    this.#agent = new Agent({ keepAlive: true, ...tls });
    this.#headers = { authorization: `Bearer ${apiKey}`, 'content-type': 'application/json' };
    this.#queue = queue;
  }

  /** Makes a POST if there is a body, and otherwise a GET. Resolves to undefined if no reply arrives. */
  call<Body>(node: Node, path: string, signal: AbortSignal, body?: object): Promise<Reply<Body> | undefined> {
    const options = { method: body ? 'POST' : 'GET', agent: this.#agent, headers: this.#headers, signal };
    return new Promise((resolve) => {
      request(`${node.url}/v1/queues/${this.#queue}/${path}`, options, async (reply) => {
        const json = await text(reply).catch(() => undefined);
        resolve(json === undefined ? undefined : { status: reply.statusCode ?? 0, body: JSON.parse(json) });
      })
        .on('error', () => resolve(undefined))
        .end(body && JSON.stringify(body));
    });
  }
}
