/**
 * Stores as processes, and requests to them byte by byte over sockets: what is tested here is what any client sees, and none
 * of this project's clients has a part in it. The protobuf encoder is the only thing in common.
 */
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { LocalCluster } from '../../harness/local_cluster.js';
import {
  decode,
  encode,
  type GetRequest,
  type GetResponse,
  type Init,
  type QItem,
} from '../../src/ts/protocol/messages.js';
import { STAYING_MASTERS } from '../cluster/fixture.js';
import { NO_CURSOR, STORE_ID, TOPIC_ID, testItem } from '../store/requests.js';
import { RawConnection, request } from '../support/raw_connection.js';

export const QUEUES = 200;
/** Items of handler 9, of key 666, and, for group 3 alone, of pub 2 are passed over; and all of queue 150 for group 2. */
const SKIP_INFOS = [
  { handle_id: 9 },
  { uin: 666 },
  { pub_id: 2, consumer_group_id: 3 },
  { queue_info_id: 2, consumer_group_id: 2 },
];
export const SKIPPING_QUEUE = 150;
/** A busy machine is no reason for an Add to time out, nor for a Get to end with a part of its items. */
const PATIENT = { store_paxos_propose_timeout_ms: 20_000, store_get_loop_max_time_ms: 20_000 };

export interface UnderTestOptions {
  /** Replicas; 1 unless said otherwise. */
  readonly stores?: number;
  /** Lease of the master; a long one, unless said otherwise: a busy machine must not cost mastership where nobody asks twice. */
  readonly lease_ms?: number;
  /** Keys of the topic. */
  readonly topic?: Readonly<Record<string, number>>;
  /** Further keys of [Server] of every store, as text. */
  readonly server_keys?: string;
}

export interface Answer {
  /** X-PHXRPC-Result. */
  readonly result: number;
  readonly status_line: string;
  readonly body: Buffer;
}

export class StoreUnderTest {
  readonly cluster: LocalCluster;
  readonly #connections = new Map<number, RawConnection>();
  #next_queue = 0;

  private constructor(cluster: LocalCluster) {
    this.cluster = cluster;
  }

  /** A topic of queues 0 to 199, consumer groups 1 to 3, of which 1 alone is waited for. */
  static async start(options: UnderTestOptions = {}): Promise<StoreUnderTest> {
    const folder = await mkdtemp(join(tmpdir(), 'phxqueue-conformance-'));
    const cluster = await LocalCluster.prepare({
      folder,
      stores: options.stores ?? 1,
      consumers: 0,
      queues: QUEUES,
      lease_ms: options.lease_ms ?? 5_000,
      // The leadership stays where a test finds it: it is not brought home.
      topic: { ...STAYING_MASTERS, ...PATIENT, ...options.topic },
    });
    await rewriteTopic(join(folder, 'etc', 'topicconfig.conf'));
    for (const index of cluster.stores.keys()) {
      const path = join(folder, 'etc', `store_server.${index}.conf`);
      const conf = await readFile(path, 'utf8');
      await writeFile(path, conf.replace('[Server]\n', `[Server]\n${options.server_keys ?? ''}\n`));
    }
    await cluster.start();
    return new StoreUnderTest(cluster);
  }

  async stop(): Promise<void> {
    for (const connection of this.#connections.values()) connection.close();
    await this.cluster.stop();
    await rm(this.cluster.folder, { recursive: true, force: true });
  }

  /** A queue that no other test uses. */
  freshQueue(): number {
    this.#next_queue += 1;
    return this.#next_queue - 1;
  }

  /** A connection of its own to a replica. */
  connect(replica = 0): Promise<RawConnection> {
    return RawConnection.open(this.cluster.storeAddress(replica).port);
  }

  /** Sends the body of a call to a replica, over the connection that is kept to it. */
  async call(method: string, body: Uint8Array | string, replica = 0): Promise<Answer> {
    let connection = this.#connections.get(replica);
    if (connection === undefined || connection.socket.destroyed) {
      connection = await this.connect(replica);
      this.#connections.set(replica, connection);
    }
    return answerOf(connection, method, body);
  }

  addBody(queue_id: number, items: readonly (string | Init<QItem>)[], changes: Destination = {}): Uint8Array {
    return encode('AddRequest', {
      topic_id: TOPIC_ID,
      store_id: STORE_ID,
      queue_id,
      items: items.map((item) => (typeof item === 'string' ? testItem(item) : item)),
      ...changes,
    });
  }

  getBody(queue_id: number, changes: Init<GetRequest> = {}): Uint8Array {
    return encode('GetRequest', {
      topic_id: TOPIC_ID,
      store_id: STORE_ID,
      queue_id,
      limit: 100,
      consumer_group_id: 1,
      prev_cursor_id: NO_CURSOR,
      next_cursor_id: NO_CURSOR,
      ...changes,
    });
  }

  /** Adds; returns the cursor of the first item. Throws if the answer is not OK. */
  async add(queue_id: number, ...items: readonly (string | Init<QItem>)[]): Promise<bigint> {
    const { result, body } = await this.call('Add', this.addBody(queue_id, items));
    if (result !== 0) throw new Error(`Add: ${result}`);
    return decode('AddResponse', body).cursor_id;
  }

  /** The result of an Add. */
  async addResult(queue_id: number, items: readonly (string | Init<QItem>)[], changes?: Destination): Promise<number> {
    return (await this.call('Add', this.addBody(queue_id, items, changes))).result;
  }

  /** Gets; throws if the answer is not OK. */
  async get(queue_id: number, changes: Init<GetRequest> = {}): Promise<GetResponse> {
    const { result, body } = await this.call('Get', this.getBody(queue_id, changes));
    if (result !== 0) throw new Error(`Get: ${result}`);
    return decode('GetResponse', body);
  }

  async getResult(queue_id: number, changes: Init<GetRequest> = {}): Promise<number> {
    return (await this.call('Get', this.getBody(queue_id, changes))).result;
  }

  metric(name: string, replica = 0): Promise<number | null> {
    return this.cluster.metric(replica, name);
  }
}

/** The outer fields of a request that tests get wrong. */
interface Destination {
  readonly topic_id?: number;
  readonly store_id?: number;
}

/** One exchange over a connection. */
export async function answerOf(connection: RawConnection, method: string, body: Uint8Array | string): Promise<Answer> {
  const reply = await connection.exchange(request(`store/${method}`, body));
  const result = reply.headers.get('x-phxrpc-result');
  if (result === undefined) throw new Error(`a reply without a result: ${reply.status_line}`);
  if (!reply.headers.has('content-length')) throw new Error('a reply without a length');
  return { result: Number(result), status_line: reply.status_line, body: reply.body };
}

/** `prev` and `next` of the Get that acknowledges all of an answer. */
export function behind({ next_cursor_id }: GetResponse): { prev_cursor_id: bigint; next_cursor_id: bigint } {
  return { prev_cursor_id: next_cursor_id, next_cursor_id };
}

export function texts({ items }: GetResponse): string[] {
  return items.map(({ buffer }) => Buffer.from(buffer).toString());
}

async function rewriteTopic(path: string): Promise<void> {
  const topic = JSON.parse(await readFile(path, 'utf8'));
  const sleeps = { sleep_us_on_get_no_item: 20_000 };
  await writeFile(
    path,
    JSON.stringify({
      ...topic,
      queue_infos: [
        { queue_info_id: 1, ranges: [`0-${SKIPPING_QUEUE - 1}`], ...sleeps },
        { queue_info_id: 2, ranges: [`${SKIPPING_QUEUE}-${QUEUES - 1}`], ...sleeps },
      ],
      pubs: [
        { pub_id: 1, consumer_group_ids: [1, 2, 3], queue_info_ids: [1, 2] },
        { pub_id: 2, consumer_group_ids: [1, 2, 3], queue_info_ids: [1] },
      ],
      consumer_groups: [1, 2, 3].map((consumer_group_id) => ({
        consumer_group_id,
        use_dynamic_scale: 0,
        skip_lock: 1,
      })),
      skip_infos: SKIP_INFOS,
    }),
  );
}
