/** The customers and the packers, who use the company's web server. */
import { setTimeout as delay } from 'node:timers/promises';
import { until } from '../../support/waiting.js';

const VISIT_EVERY_MS = 700;
const VISITS_MAX = 2_000;
/** An order is packed or cancelled this many visits after it was placed. */
const OPEN_VISITS = 4;
const ACCOUNTS = 3;
const RETRY_MS = 200;

/** Makes steady traffic, and single requests for the story. */
export class Customers {
  readonly #url: string;
  readonly #entries = new Map<string, number>();
  #is_stopping = false;
  #traffic: Promise<unknown> = Promise.resolve();

  constructor(url: string) {
    this.#url = url;
  }

  /** Repeats a request until the web server has answered it. */
  async ask(path: string, body: object): Promise<unknown> {
    let answer: unknown;
    const isAnswered = async (): Promise<boolean> => {
      answer = await this.#askOnce(path, body);
      return answer !== undefined;
    };
    await until(`the web server answers ${path}`, isAnswered, RETRY_MS);
    return answer;
  }

  async place(...ids: string[]): Promise<void> {
    for (const id of ids) await this.ask('place', { id, cents: 1_000 + id.length });
  }

  async deposit(account: string): Promise<void> {
    const number = (this.#entries.get(account) ?? 0) + 1;
    this.#entries.set(account, number);
    await this.ask('deposit', { account, number, cents: 100 });
  }

  /** Resolves once the order's page shows an outcome. */
  async awaitOutcome(id: string): Promise<void> {
    await until(`order ${id} has an outcome`, async () => (await this.ask('status', { id })) !== 'open', RETRY_MS);
  }

  start(): void {
    this.#traffic = this.#visit();
    // `stop` reports the failure.
    this.#traffic.catch(() => undefined);
  }

  /** Resolves once each order of the traffic is packed or cancelled. */
  async stop(): Promise<void> {
    this.#is_stopping = true;
    await this.#traffic;
  }

  async #visit(): Promise<void> {
    const decide = (n: number) => this.ask(n % 5 === 0 ? 'cancel' : 'pack', { id: `order-${n}` });
    let n = 0;
    for (; n < VISITS_MAX && !this.#is_stopping; n += 1) {
      await this.place(`order-${n}`);
      await this.deposit(`account-${n % ACCOUNTS}`);
      if (n >= OPEN_VISITS) await decide(n - OPEN_VISITS);
      // The page needs the cluster, and the next customer does not wait for it.
      if (n >= 2 * OPEN_VISITS) void this.#askOnce('status', { id: `order-${n - 2 * OPEN_VISITS}` });
      await delay(VISIT_EVERY_MS);
    }
    for (let open = Math.max(0, n - OPEN_VISITS); open < n; open += 1) await decide(open);
  }

  #askOnce(path: string, body: object): Promise<unknown> {
    const request = { method: 'POST', headers: { connection: 'close' }, body: JSON.stringify(body) };
    return fetch(`${this.#url}/${path}`, request)
      .then((response) => response.json())
      .catch(() => undefined);
  }
}
