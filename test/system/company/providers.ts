/** The payment provider, the warehouse, the bank and the mail service, with one ledger of what they have done. */
import { once } from 'node:events';
import { createServer, type IncomingMessage } from 'node:http';
import { text } from 'node:stream/consumers';
import type { Effect } from './judge.js';

type Action = Effect['action'];

/** After this many effects, a provider acts and then answers with an error. */
const LOST_REPLY_EVERY = 23;

/** They act once for each idempotency key, and refuse a key that comes with another request. */
export class Providers {
  readonly ledger: (Effect & { readonly key: string; readonly stage: string })[] = [];
  /** The requests that came with the key of another. */
  readonly conflicts = new Set<string>();
  /** What has an outage: an action, or only one `action subject`. */
  readonly down = new Set<Action | `${Action} ${string}`>();
  loses_replies = true;
  /** Labels the new effects. */
  stage = '';
  readonly #requests = new Map<string, string>();
  /** The replies that wait, by `action subject`. */
  readonly #delays = new Map<string, Promise<void>>();
  readonly #server = createServer((request, response) => {
    this.#answer(request).then(
      (status) => response.writeHead(status).end('{}'),
      () => response.destroy(),
    );
  });

  async listen(port: number): Promise<void> {
    await once(this.#server.listen(port, '127.0.0.1'), 'listening');
  }

  close(): void {
    this.#server.close().closeAllConnections();
  }

  has(action: Action, subject: string): boolean {
    return this.ledger.some((effect) => effect.action === action && effect.subject === subject);
  }

  /** Lets an action take effect, but delays its reply until the returned function is called. */
  delayReply(action: Action, subject: string): () => void {
    let reply = (): void => {};
    const delay = new Promise<void>((resolve) => {
      reply = resolve;
    });
    this.#delays.set(`${action} ${subject}`, delay);
    return reply;
  }

  /** Reverses what remains of an order that has not shipped, as an operator does at the providers' own sites. */
  reverseByHand(order: string): void {
    if (this.has('ship', order)) return;
    for (const { action, key } of this.ledger.filter(({ subject }) => subject === order)) {
      if (action === 'charge') this.#reverse('refund', key);
      if (action === 'reserve') this.#reverse('release', key);
    }
  }

  async #answer(request: IncomingMessage): Promise<number> {
    const action = request.url?.slice(1) as Action;
    const key = String(request.headers['idempotency-key']);
    const body = await text(request);
    const { actionKey, ...fields } = JSON.parse(body);
    if (this.down.has(action) || this.down.has(`${action} ${fields.subject}`)) return 503;
    const call = `${action} ${body}`;
    const first = this.#requests.get(key);
    if (first !== undefined && first !== call) {
      this.conflicts.add(`${call} came with the idempotency key of ${first}`);
      return 422;
    }
    if (first === undefined) {
      this.#requests.set(key, call);
      if (actionKey === undefined) this.ledger.push({ action, key, stage: this.stage, ...fields });
      else this.#reverse(action, actionKey);
    }
    const is_lost = this.loses_replies && first === undefined && this.#requests.size % LOST_REPLY_EVERY === 0;
    await this.#delays.get(`${action} ${fields.subject}`);
    return is_lost ? 500 : 200;
  }

  /** Does nothing if the key has had no effect, or if its effect is already reversed. */
  #reverse(action: Action, key: string): void {
    const [effect, reversal] = this.ledger.filter((entry) => entry.key === key);
    if (effect !== undefined && reversal === undefined) this.ledger.push({ ...effect, action, stage: this.stage });
  }
}
