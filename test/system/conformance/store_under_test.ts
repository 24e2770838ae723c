/**
 * The tests in this folder check the wire protocol as any client sees it. They run stores as processes and write raw
 * bytes to sockets. Of this project's client code they use only the protobuf codec.
 */
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { LocalCluster } from '../../../harness/local_cluster.js';
import {
  decode,
  encode,
  type GetRequest,
  type GetResponse,
  type Init,
  type QItem,
} from '../../../src/ts/protocol/messages.js';
import { NO_CURSOR, STORE_ID, TOPIC_ID, testItem } from '../../store/requests.js';
import { RawConnection, request } from '../../support/raw_connection.js';
import { NO_LEADER_BALANCING } from '../../support/topic_settings.js';

export const QUEUES = 200;
/**
 * Rules by which the store skips items instead of delivering them: handler 9 and key 666 for all consumer groups, pub 2
 * for consumer group 3, and the queues from SKIPPING_QUEUE on for consumer group 2.
 */
const SKIP_INFOS = [
  { handle_id: 9 },
  { uin: 666 },
  { pub_id: 2, consumer_group_id: 3 },
  { queue_info_id: 2, consumer_group_id: 2 },
];
export const SKIPPING_QUEUE = 150;
/** Keeps a busy machine from timing out an Add or cutting a Get short. */
const LONG_TIMEOUTS = { store_paxos_propose_timeout_ms: 20_000, store_get_loop_max_time_ms: 20_000 };

interface UnderTestOptions {
  /** The number of replicas. The default is 1. */
  readonly stores?: number;
  /** The master's lease. The default is long, because most tests do not retry after a change of master. */
  readonly lease_ms?: number;
  /** Topic settings. */
  readonly topic?: Readonly<Record<string, number>>;
  /** Extra lines for the [Server] section of every store. */
  readonly server_keys?: string;
}

/** A store's HTTP reply. */
export interface Reply {
  /** The value of the X-PHXRPC-Result header. */
  readonly result: number;
  readonly status_line: string;
  readonly body: Buffer;
}

/** A store that runs as one or more processes, and methods that call it over raw HTTP. */
export class StoreUnderTest {
  readonly cluster: LocalCluster;
  readonly #connections = new Map<number, RawConnection>();
  #next_queue = 0;

  private constructor(cluster: LocalCluster) {
    this.cluster = cluster;
  }

  /** Starts a store whose topic has queues 0 to 199 and consumer groups 1 to 3. */
  static async start(options: UnderTestOptions = {}): Promise<StoreUnderTest> {
    const folder = await mkdtemp(join(tmpdir(), 'phxqueue-conformance-'));
    const cluster = await LocalCluster.prepare({
      folder,
      stores: options.stores ?? 1,
      consumers: 0,
      queues: QUEUES,
      lease_ms: options.lease_ms ?? 5_000,
      topic: { ...NO_LEADER_BALANCING, ...LONG_TIMEOUTS, ...options.topic },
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

  /** Returns a queue that no other test uses. */
  freshQueue(): number {
    this.#next_queue += 1;
    return this.#next_queue - 1;
  }

  /** Opens a new connection to a replica. */
  connect(replica = 0): Promise<RawConnection> {
    return RawConnection.open(this.cluster.storeAddress(replica).port);
  }

  /** Calls a replica over a connection that all calls to this replica share. */
  async call(method: string, body: Uint8Array | string, replica = 0): Promise<Reply> {
    let connection = this.#connections.get(replica);
    if (connection === undefined || connection.socket.destroyed) {
      connection = await this.connect(replica);
      this.#connections.set(replica, connection);
    }
    return callOn(connection, method, body);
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

  /** Adds items and returns the cursor of the first. Throws unless the result is OK. */
  async add(queue_id: number, ...items: readonly (string | Init<QItem>)[]): Promise<bigint> {
    const { result, body } = await this.call('Add', this.addBody(queue_id, items));
    if (result !== 0) throw new Error(`Add: ${result}`);
    return decode('AddResponse', body).cursor_id;
  }

  /** Sends an Add and returns its result code. */
  async addResult(queue_id: number, items: readonly (string | Init<QItem>)[], changes?: Destination): Promise<number> {
    return (await this.call('Add', this.addBody(queue_id, items, changes))).result;
  }

  /** Sends a Get. Throws unless the result is OK. */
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

/** The request fields that tests set to wrong values. */
interface Destination {
  readonly topic_id?: number;
  readonly store_id?: number;
}

/** Sends one request over the given connection and returns the reply. */
export async function callOn(connection: RawConnection, method: string, body: Uint8Array | string): Promise<Reply> {
  const reply = await connection.exchange(request(`store/${method}`, body));
  const result = reply.headers.get('x-phxrpc-result');
  if (result === undefined) throw new Error(`the reply has no result header: ${reply.status_line}`);
  if (!reply.headers.has('content-length')) throw new Error('the reply has no Content-Length');
  return { result: Number(result), status_line: reply.status_line, body: reply.body };
}

/** Returns the cursors for a Get that acknowledges all items of a reply. */
export function acknowledging({ next_cursor_id }: GetResponse): { prev_cursor_id: bigint; next_cursor_id: bigint } {
  return { prev_cursor_id: next_cursor_id, next_cursor_id };
}

/** Returns the payloads of a reply as strings. */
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
