/** The bank, the warehouse and the carrier of the matrix, as one HTTP server with a ledger for each order. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { json } from 'node:stream/consumers';

/** The steps of an order, in their sequence. */
export const STEPS = ['charge', 'reserve', 'ship'] as const;

/** A step of an order. */
export type OrderStep = (typeof STEPS)[number];

/** A path of the providers. */
export type Call = OrderStep | 'refund' | 'release';

/** A moment within a call: before or after it takes effect. */
export type Point = `${'before' | 'after'} ${Call}`;

/** How a provider fails. One that loses replies acts, and answers like a gateway that has timed out. */
export type Fault = 'down' | 'refuses' | 'loses replies';

/** Stops the first call that reaches its point. */
export interface Gate {
  is_reached: boolean;
  /** Lets the call continue, or drops it as if its connection had broken. */
  open(verdict: 'continue' | 'drop'): void;
}

interface RequestJson {
  readonly order?: string;
  readonly id?: string | null;
  readonly original_key?: string | null;
}

interface Effect {
  readonly step: OrderStep;
  readonly id: string;
  readonly key: string | undefined;
  is_live: boolean;
}

type Reply = readonly [status: number, body: object] | 'drop';

const CALLS: readonly Call[] = [...STEPS, 'refund', 'release'];

/** What the providers have done for one order, and how they treat its next calls. */
export class Ledger {
  readonly faults = new Map<Call, Fault>();
  /** The calls that have changed something. */
  readonly log: Call[] = [];
  readonly #effects: Effect[] = [];
  readonly #answers = new Map<string, object>();
  readonly #stops = new Map<Point, () => Promise<'continue' | 'drop'>>();

  countLive(step: OrderStep): number {
    return this.#effects.filter((effect) => effect.step === step && effect.is_live).length;
  }

  stopAt(point: Point): Gate {
    const gate: Gate = { is_reached: false, open: () => undefined };
    const opened = new Promise<'continue' | 'drop'>((resolve) => Object.assign(gate, { open: resolve }));
    this.#stops.set(point, () => {
      this.#stops.delete(point);
      gate.is_reached = true;
      return opened;
    });
    return gate;
  }

  async answer(call: Call, key: string | undefined, request: RequestJson): Promise<Reply> {
    if ((await this.#stops.get(`before ${call}`)?.()) === 'drop') return 'drop';
    if (this.faults.get(call) === 'down') return [503, { error: 'unavailable' }];
    if (this.faults.get(call) === 'refuses') return [422, { error: 'refused' }];
    // A known key gets its first answer, even after an undo.
    const answer = this.#answers.get(`${call} ${key}`) ?? this.#act(call, key, request);
    if (key !== undefined) this.#answers.set(`${call} ${key}`, answer);
    if ((await this.#stops.get(`after ${call}`)?.()) === 'drop') return 'drop';
    return this.faults.get(call) === 'loses replies' ? [504, { error: 'timeout' }] : [200, answer];
  }

  #act(call: Call, key: string | undefined, { id, original_key }: RequestJson): object {
    if (call !== 'refund' && call !== 'release') {
      const effect = { step: call, id: `${call}-${this.#effects.length + 1}`, key, is_live: true };
      this.#effects.push(effect);
      this.log.push(call);
      return { id: effect.id };
    }
    const undone = this.#effects
      .filter(({ step, is_live }) => is_live && step === (call === 'refund' ? 'charge' : 'reserve'))
      .filter((effect) => (id ?? effect.id) === effect.id && (original_key ?? effect.key) === effect.key);
    for (const effect of undone) {
      effect.is_live = false;
      this.log.push(call);
    }
    return { count: undone.length };
  }
}

/** Serves the ledgers, which are keyed by the numbers of their orders. */
export async function startProviders(ledgers: ReadonlyMap<string, Ledger>): Promise<{ url: string; close(): void }> {
  const server = createServer(async (request, response) => {
    const body: RequestJson = Object(await json(request).catch(() => undefined));
    const call = CALLS.find((each) => request.url === `/${each}`);
    const ledger = ledgers.get(body.order ?? '');
    const key = request.headers['idempotency-key']?.toString();
    const reply = call && ledger ? await ledger.answer(call, key, body) : ([400, { error: 'malformed' }] as const);
    if (reply === 'drop') response.destroy();
    else response.writeHead(reply[0], { 'content-type': 'application/json' }).end(JSON.stringify(reply[1]));
  });
  // After a stall, the server could otherwise close an idle connection just as the worker reuses it.
  server.keepAliveTimeout = 0;
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  return { url: `http://127.0.0.1:${port}`, close: () => server.close().closeAllConnections() };
}
