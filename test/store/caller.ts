import type { ExecutionContext } from 'ava';
import { PhxError } from '../../src/ts/errors.js';
import {
  type Addr,
  decode,
  encode,
  type GetRequest,
  type GetResponse,
  type Init,
} from '../../src/ts/protocol/messages.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { addBody, NO_CURSOR, STORE_ID, TOPIC_ID, testItem } from './requests.js';
import type { StoreCluster } from './store_fixture.js';

/** Return codes that guarantee that the request had no effect. */
const RETRYABLE_CODES: readonly number[] = [RetCode.NOT_MASTER, RetCode.NO_MASTER, RetCode.PROPOSE_FAST_REJECT];

/** A test client that sends each request to the current master of a cluster. */
export class Caller {
  readonly #cluster: StoreCluster;
  readonly #client = new RpcClient();

  constructor(t: ExecutionContext, cluster: StoreCluster) {
    this.#cluster = cluster;
    t.teardown(() => this.#client.close());
  }

  async add(queue_id: number, texts: readonly string[]): Promise<bigint> {
    const items = texts.map((text) => testItem(text));
    return decode('AddResponse', await this.call('Add', addBody(queue_id, items))).cursor_id;
  }

  /** Sends the same Add `times` times. */
  async addRepeatedly(body: Uint8Array, times: number): Promise<void> {
    for (let time = 0; time < times; time += 1) await this.call('Add', body);
  }

  async get(queue_id: number, prev: bigint, next: bigint, more: Init<GetRequest> = {}): Promise<GetResponse> {
    const request = { topic_id: TOPIC_ID, store_id: STORE_ID, queue_id, limit: 1_000, consumer_group_id: 1 };
    const body = encode('GetRequest', { ...request, ...more, prev_cursor_id: prev, next_cursor_id: next });
    return decode('GetResponse', await this.call('Get', body));
  }

  /** Returns all unacknowledged items. It loops because one Get may stop early at its time limit. */
  async getAll(queue_id: number): Promise<{ prev: bigint; items: [bigint, string][] }> {
    const first = await this.get(queue_id, NO_CURSOR, NO_CURSOR);
    const items = delivered(first);
    for (let last = first; last.items.length > 0; ) {
      last = await this.get(queue_id, NO_CURSOR, last.next_cursor_id);
      items.push(...delivered(last));
    }
    return { prev: first.prev_cursor_id, items };
  }

  /**
   * Asks every master to transfer leadership to `replica` (numbered from 1; 0 means any). Returns the number of Paxos
   * groups that moved.
   */
  async handOver(replica = 0): Promise<number> {
    const body = encode('HandOverRequest', { topic_id: TOPIC_ID, store_id: STORE_ID, group_ids: [], place: replica });
    let handed_over = 0;
    for (const address of this.#cluster.addresses) {
      const reply = await this.#tryAt(address, 'HandOver', body);
      if (reply !== null) handed_over += decode('HandOverResponse', reply).handed_over.length;
    }
    return handed_over;
  }

  /** Calls a method on the master, and resolves to the body of its reply. */
  async call(method: string, body: Uint8Array): Promise<Uint8Array> {
    let reply: Uint8Array | null = null;
    await this.#cluster.until(`${method} is answered`, async () => {
      for (const address of this.#cluster.addresses) reply ??= await this.#tryAt(address, method, body);
      return reply !== null;
    });
    return reply ?? Buffer.alloc(0);
  }

  /** Returns null if the replica is not master, is overloaded or is down. The request had no effect in those cases. */
  async #tryAt(address: Addr, method: string, body: Uint8Array): Promise<Uint8Array | null> {
    try {
      const { result, body: reply } = await this.#client.call(address, 'store', method, body);
      if (RETRYABLE_CODES.includes(result)) return null;
      if (result !== RetCode.OK) throw new Error(`${method}: ${result}`);
      return reply;
    } catch (error) {
      if (error instanceof PhxError && error.code === 'RPC_CONNECT') return null;
      throw error;
    }
  }
}

function delivered(reply: GetResponse): [bigint, string][] {
  return reply.items.map((item) => [item.cursor_id, Buffer.from(item.buffer).toString()]);
}

/** Adds enough data to trigger a checkpoint, acknowledges all but the last item, and returns that item's cursor. */
export async function fillAndConsume(caller: Caller): Promise<bigint> {
  // A checkpoint is written only if it frees a large enough share of the log. The early entry that sets the feature
  // level can be freed at once, and in a very short log it alone would be such a share. The checkpoint would then come
  // before the acknowledgement, with too little data left for a second one. Small Adds make the log longer.
  for (let i = 0; i < 24; i += 1) await caller.add(0, ['small']);
  const megabyte = 'x'.repeat(1024 * 1024);
  for (let i = 0; i < 10; i += 1) await caller.add(0, [`${i} ${megabyte}`]);
  const last = await caller.add(0, ['kept']);
  let next = NO_CURSOR;
  while (next !== last) next = (await caller.get(0, NO_CURSOR, next)).next_cursor_id;
  await caller.get(0, last - 1n, last);
  return last;
}

/** The first instance of Paxos group 0 that a replica's log still holds. */
export async function firstRetained(cluster: StoreCluster, replica: number): Promise<number> {
  const page = await fetch(`http://127.0.0.1:${cluster.store(replica).admin_port}/metrics`);
  return Number(/^phxqueue_paxos_first_retained_instance\{group="0"\} (\d+)$/m.exec(await page.text())?.[1]);
}
