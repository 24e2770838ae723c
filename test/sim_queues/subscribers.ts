/**
 * A worker on a stream of version 2. A gateway of its own runs the production `Subscription` for each of its streams.
 * Limits get lost, delayed and repeated. A lost reply breaks the stream, and the worker resumes with its request id.
 */
import { nextRequestId } from '../../src/ts/common/stream_versions.js';
import type { OperationCall } from '../../src/ts/gateway/api/operation.js';
import { type ReceiveInput, subscribe } from '../../src/ts/gateway/api/receive.js';
import type { Answer } from '../../src/ts/gateway/stream/calls.js';
import { type DeliveryCall, Subscription } from '../../src/ts/gateway/stream/subscription.js';
import type { NewLeases, ReceivedMessage } from '../../src/ts/store_client/queues/receiver.js';
import type { Client, Clients } from './clients.js';
import { handle } from './consumers.js';
import { describe, NEVER, type Receive } from './history.js';
import { anyQueue } from './queues.js';

const LATENCY_MEAN_MS = 1;
/** The probabilities of the faults of one frame, and the delay of a late one. */
const [LOSS_CHANCE, LATE_CHANCE, REPEAT_CHANCE, LATE_MEAN_MS] = [0.12, 0.15, 0.2, 150];
/** How long a worker stays with one queue and group, and how long it then waits for the last reply. */
const [STAY_MEAN_MS, CANCEL_MS] = [700, 500];
/** A gateway notices a broken stream late, so the old subscription may run beside the resumed one. */
const NOTICE_MEANS_MS = [1, 300];
const RESUMPTIONS_MAX = 3;

/** The gateway's side of one delivery. It stands for the parts of an `Exchange` that a receive uses. */
class Call implements DeliveryCall {
  fields: object | undefined;
  has_waited = false;
  leases: NewLeases | undefined;
  delivers: DeliveryCall['delivers'];
  is_closed = false;
  onClosed: (() => void) | undefined;
  messages: readonly ReceivedMessage[] = [];
  /** The earliest possible start of the leases, and whether the master wants them confirmed. */
  leased_ms = NEVER;
  needs_confirmation = false;
  undo: (() => Promise<unknown>) | undefined;
  readonly #interruption = new AbortController();
  readonly signal = this.#interruption.signal;

  constructor(readonly arrived_ms: number) {}

  readonly onLeases = (leases: NewLeases): void => {
    this.leases = leases;
    this.needs_confirmation = leases.confirm !== undefined;
  };

  checkQueue(): void {}

  checkReplyShare(): void {}

  whileWaiting<Result>(_queue: string, receive: () => Promise<Result>): Promise<Result> {
    return receive();
  }

  ifUndelivered(undo: () => Promise<unknown>): void {
    this.undo = undo;
  }

  interrupt(): void {
    this.#interruption.abort();
  }

  close(): void {
    this.is_closed = true;
    this.interrupt();
    this.onClosed?.();
  }
}

/** The program of the worker. It handles its messages like any other worker, so all rules on leases apply. */
export class StreamWorker {
  readonly #clients: Clients;
  readonly #client: Client;
  /** The receipts of the replies that broken streams have lost. */
  readonly #lost = new Set<string>();
  #free_slots: number;
  #request_id = '';
  /** States the limit of the current stream. */
  #onFreeSlot: (() => void) | undefined;

  constructor(clients: Clients, client: Client) {
    this.#clients = clients;
    this.#client = client;
    this.#free_slots = client.world.random.pick([1, 3, 8]);
  }

  async run(): Promise<void> {
    const client = this.#client;
    const { random } = client.world;
    for (let count = 1; client.alive; count += 1) {
      const queue = anyQueue(client.history.queues, random);
      const [per_key, lease_ms] = [random.pick([1, 1, 3]), random.pick([150, 400, 800])];
      const request = { queue, group: queue.anyGroup(random), began_ms: client.history.now_ms, per_key, lease_ms };
      this.#request_id = `${client.name}.${count}`;
      for (let resumptions = 0; resumptions <= RESUMPTIONS_MAX; resumptions += 1) {
        do await client.sleep(random.wait(20));
        while (this.#free_slots <= 0);
        if (await this.#subscribe(request, resumptions > 0)) break;
      }
    }
  }

  /** Resolves to false if the subscription has failed, so that deliveries may be missing. */
  #subscribe(request: Receive, repeated: boolean): Promise<boolean> {
    const client = this.#client;
    const { world, history, environment } = client;
    const { random, timeline } = world;
    const { group, per_key, lease_ms } = request;
    const fields = { group, per_key, lease_ms, max: this.#free_slots, request_id: this.#request_id, repeated };
    const gateway = this.#clients.run('gateway', async () => undefined);
    const subscription = new Subscription<Call>(
      {
        begin: () => new Call(timeline.now_ms),
        answer: (call) => answer(gateway, request, call),
        now: () => timeline.now_ms,
      },
      fields,
    );
    let [limit, received, last_reply_ms] = [fields.max, 0, 0];
    let [is_open, is_closed_at_gateway] = [true, false];
    const latency = (): number => random.wait(world.strikes(LATE_CHANCE) ? LATE_MEAN_MS : LATENCY_MEAN_MS);
    const tell = (onArrival: () => void): void => {
      if (world.strikes(LOSS_CHANCE)) return;
      gateway.environment.after(latency(), onArrival);
      if (world.strikes(REPEAT_CHANCE)) gateway.environment.after(random.wait(LATE_MEAN_MS), onArrival);
    };
    const stay_ms = random.wait(STAY_MEAN_MS);
    client.trace(`subscribes to ${request.queue.name} with ${JSON.stringify(fields)} at ${gateway.name}`);

    return new Promise((resolve, reject) => {
      const end = (is_complete: boolean): void => {
        if (!is_open) return;
        is_open = false;
        this.#onFreeSlot = undefined;
        gateway.environment.after(random.wait(random.pick(NOTICE_MEANS_MS)), () => {
          is_closed_at_gateway = true;
          if (world.strikes(LOSS_CHANCE)) gateway.kill();
          else subscription.close();
        });
        // Its watches would otherwise outlast it.
        timeline.after(2 * CANCEL_MS, () => gateway.kill());
        client.deliver(() => resolve(is_complete));
      };
      this.#onFreeSlot = () => {
        const stated = Math.max(limit, received + this.#free_slots);
        limit = stated;
        tell(() => subscription.raise(stated));
      };
      environment.after(stay_ms, () => tell(() => subscription.interrupt()));
      timeline.after(stay_ms + CANCEL_MS, () => end(false));

      const onReply = (call: Call, { status }: Answer, continues: boolean): void => {
        const confirm = call.leases?.confirm;
        if (confirm !== undefined) tell(confirm);
        if (call.messages.length > 0) {
          if (received > 0) world.sometimes('a subscription delivers again');
          received += call.messages.length;
          if (received > limit) history.violate('limit exceeded', `${this.#request_id} made ${received} of ${limit}`);
          if (repeated && call.messages.some(({ receipt }) => this.#lost.has(receipt)))
            world.sometimes('a resumed subscription finds a lost delivery');
          this.#start({ ...request }, call).catch(reject);
        }
        if (!continues) end(status === 200);
      };
      const write = (call: Call, reply: Answer, continues: boolean): void => {
        if (is_closed_at_gateway) {
          const undoing = call.undo?.();
          if (undoing !== undefined) gateway.attempt(request.queue, group, undoing).catch(reject);
        } else {
          const is_lost = world.strikes(LOSS_CHANCE);
          // Replies keep their order. Those behind a lost one are lost too.
          last_reply_ms = Math.max(last_reply_ms + 0.001, timeline.now_ms + latency());
          environment.after(last_reply_ms - timeline.now_ms, () => {
            if (is_lost) end(false);
            if (is_open) onReply(call, reply, continues);
            else for (const { receipt } of call.messages) this.#lost.add(receipt);
          });
        }
        call.close();
      };
      subscription.run((call, reply, _credit, continues) => write(call, reply, continues)).catch(reject);
    });
  }

  /** Each delivery is a receive of its own, so getting a lease twice breaks a rule. */
  async #start(request: Receive, { messages, leased_ms, needs_confirmation }: Call): Promise<void> {
    const client = this.#client;
    const deliveries = client.history.received(request, messages, leased_ms);
    for (const delivery of deliveries) {
      delivery.needed_confirmation = needs_confirmation;
      client.trace(`gets ${describe(delivery)} as ${this.#request_id}, attempt ${delivery.attempt}`);
    }
    this.#request_id = nextRequestId(this.#request_id);
    this.#free_slots -= deliveries.length;
    await handle(client, deliveries);
    this.#free_slots += deliveries.length;
    this.#onFreeSlot?.();
  }
}

/** Runs the operation of a SUBSCRIBE for a caller with all rights. */
async function answer(gateway: Client, { queue, group }: Receive, call: Call): Promise<Answer> {
  const caller = { address: gateway.name, may: () => true, checkKey: () => undefined };
  const operation = { client: gateway.queues, caller, exchange: call } as unknown as OperationCall;
  gateway.leased_ms = NEVER;
  const messages = await gateway.attempt(queue, group, subscribe(operation, queue.name, call.fields as ReceiveInput));
  call.messages = messages ?? [];
  call.leased_ms = gateway.leased_ms;
  return { status: messages === null ? 503 : 200, payload: Buffer.alloc(0) };
}
