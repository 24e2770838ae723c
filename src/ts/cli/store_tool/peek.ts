/** `store_tool_main peek`: shows items without taking them. */
import { type Addr, decode, encode, type GetResponse, type QItem } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import { numberOption } from './numbers.js';
import { askStatus, mastersOf, queuesOf, silences } from './status_view.js';
import { parsedArguments, type Reply, TARGET_USAGE, Target, target_options } from './target.js';
import { STATUS, type ToolFunction, UsageError } from './tool.js';

const TIMEOUT_MS = 5_000;
const ITEMS_DEFAULT = 10;
const ITEMS_AT_ONCE_MAX = 100;
const CURSOR_NONE = 0xffff_ffff_ffff_ffffn;
const GROUP_MAX = 64;
const TEXT_BYTES_MAX = 80;

export const peek: ToolFunction = {
  name: 'peek',
  summary: 'show items of a queue without acknowledging them',
  usage: `Usage: store_tool_main [-f FILE] peek --queue Q --group G [--after CURSOR] [--count N]

Items of queue Q that consumer group G has not acknowledged, and would get: those of other groups, and those that a skip rule takes
away, are not shown. No cursor moves, nothing is acknowledged. It works with stores of the C++ original, too.
A queue that was removed from the configuration can be read as long as the store keeps its items.

  --queue Q           the queue
  --group G           the consumer group
  --after CURSOR      begin behind this cursor (default: behind what the group acknowledged)
  --count N           at most so many items (default ${ITEMS_DEFAULT})
${TARGET_USAGE}

With --json a line for each item, the buffer in base64.

Exit status: 0; 1 no replica answers for that queue; 2 wrong usage.`,
  run: async (args, output) => {
    const { values } = parsedArguments(args, {
      ...target_options,
      queue: { type: 'string' },
      group: { type: 'string' },
      after: { type: 'string' },
      count: { type: 'string' },
    });
    const queue_id = numberOption(values.queue, '--queue');
    const consumer_group_id = numberOption(values.group, '--group');
    if (queue_id === null || consumer_group_id === null) throw new UsageError('peek: name --queue and --group');
    if (consumer_group_id < 1 || consumer_group_id > GROUP_MAX)
      throw new UsageError(`peek: --group is 1 to ${GROUP_MAX}`);
    const after = numberOption(values.after, '--after');
    let left = numberOption(values.count, '--count') ?? ITEMS_DEFAULT;
    const target = Target.open(values, output);
    const reader = new QueueReader(target, queue_id, consumer_group_id);
    try {
      for (let next_cursor_id = after === null ? CURSOR_NONE : BigInt(after); left > 0; ) {
        const page = await reader.read(next_cursor_id, Math.min(left, ITEMS_AT_ONCE_MAX));
        if (typeof page === 'string') {
          output.printError(`queue ${queue_id}: ${page}`);
          return STATUS.problems;
        }
        for (const item of page.items) output.print(values.json ? JSON.stringify(itemJson(item)) : itemText(item));
        left -= page.items.length;
        // A Get may find nothing among many items that are for others; one that gets no further has seen all.
        if (page.next_cursor_id === next_cursor_id || page.next_cursor_id === CURSOR_NONE) break;
        next_cursor_id = page.next_cursor_id;
      }
      return STATUS.fine;
    } finally {
      await target.close();
    }
  },
};

type Page = Pick<GetResponse, 'items' | 'next_cursor_id'>;

/** Reads a queue page by page: with Get while the queue is configured, and with Peek after it was removed. */
class QueueReader {
  readonly #target: Target;
  readonly #queue_id: number;
  readonly #consumer_group_id: number;
  /** Set once the stores have refused the queue: its master, and the cursor that the group has acknowledged. */
  #removed: { readonly master: Addr; readonly acknowledged: bigint } | null = null;

  constructor(target: Target, queue_id: number, consumer_group_id: number) {
    this.#target = target;
    this.#queue_id = queue_id;
    this.#consumer_group_id = consumer_group_id;
  }

  /** The group's items after a cursor, or the reason why they cannot be read. */
  async read(next_cursor_id: bigint, limit: number): Promise<Page | string> {
    if (this.#removed === null) {
      const replies = await this.#get(this.#request(next_cursor_id, limit));
      if (replies instanceof Uint8Array) return decode('GetResponse', replies);
      const is_removed = replies.some((reply) => reply.body === null && reply.result === RetCode.RANGE_PUB);
      if (!is_removed) return replies.map(reasonOf).join('; ');
      const found = await this.#findRemoved();
      if (typeof found === 'string') return found;
      this.#removed = found;
    }
    const { master, acknowledged } = this.#removed;
    const after = next_cursor_id === CURSOR_NONE || next_cursor_id < acknowledged ? acknowledged : next_cursor_id;
    const reply = await this.#target.call(master, 'Peek', this.#request(after, limit), TIMEOUT_MS);
    if (reply.body === null) return reasonOf(reply);
    const page = decode('GetResponse', reply.body);
    const group_bit = 1n << BigInt(this.#consumer_group_id - 1);
    const items = page.items.filter((item) => (item.consumer_group_ids & group_bit) !== 0n);
    return { items, next_cursor_id: page.next_cursor_id };
  }

  /** Asks all replicas at once and returns the master's answer without waiting for the others, or else all their replies. */
  async #get(body: Uint8Array): Promise<Uint8Array | Reply[]> {
    const calls = this.#target.store.addrs.map((addr) => this.#target.call(addr, 'Get', body, TIMEOUT_MS));
    const all = Promise.all(calls);
    return Promise.race(calls.map(async (call) => (await call).body ?? (await all)));
  }

  async #findRemoved(): Promise<{ master: Addr; acknowledged: bigint } | string> {
    const answers = await askStatus(this.#target);
    const masters = mastersOf(answers);
    const master = answers.find(({ place }) => place === masters[this.#queue_id % masters.length])?.addr;
    if (master === undefined) {
      return ['it is not configured, and no master answered for it', ...silences(answers)].join('; ');
    }
    const queue = queuesOf(answers).find((each) => each.queue === this.#queue_id);
    if (queue === undefined) return 'it is not configured and has no items; "store_tool_main queues" lists the queues';
    const lag = queue.consumer_groups.find(({ consumer_group }) => consumer_group === this.#consumer_group_id);
    return { master, acknowledged: BigInt(lag?.acknowledged ?? 0) };
  }

  #request(next_cursor_id: bigint, limit: number): Uint8Array {
    const { files, store } = this.#target;
    return encode('GetRequest', {
      topic_id: files.info.topic_id,
      store_id: store.store_id,
      queue_id: this.#queue_id,
      consumer_group_id: this.#consumer_group_id,
      prev_cursor_id: CURSOR_NONE,
      next_cursor_id,
      limit,
      random: true,
    });
  }
}

function reasonOf(reply: Reply): string {
  return `${reply.addr.ip}:${reply.addr.port}: ${reply.body === null ? reply.reason : ''}`;
}

function itemJson({ cursor_id, pub_id, count, atime, atime_ms, consumer_group_ids, buffer, buffer_type, meta }: QItem) {
  return {
    cursor: Number(cursor_id),
    pub_id,
    handle_id: meta?.handle_id ?? 0,
    uin: String(meta?.uin ?? 0n),
    count,
    enqueued_at: timeOf(atime, atime_ms),
    consumer_group_ids: String(consumer_group_ids),
    client_id: meta?.client_id ?? '',
    buffer_type,
    buffer_base64: Buffer.from(buffer).toString('base64'),
  };
}

function itemText({ cursor_id, pub_id, count, atime, atime_ms, buffer, meta }: QItem): string {
  const shown = JSON.stringify(Buffer.from(buffer.subarray(0, TEXT_BYTES_MAX)).toString());
  const rest = buffer.length > TEXT_BYTES_MAX ? ` and ${buffer.length - TEXT_BYTES_MAX} more bytes` : '';
  const keys = `pub ${pub_id} handle ${meta?.handle_id ?? 0} uin ${meta?.uin ?? 0n} count ${count}`;
  return `${cursor_id} ${timeOf(atime, atime_ms)} ${keys}: ${shown}${rest}`;
}

/** What a producer's clock said; an item may have any number there. */
function timeOf(atime: bigint, atime_ms: number): string {
  const time = new Date(Number(atime) * 1_000 + atime_ms);
  return Number.isNaN(time.getTime()) ? `${atime} s` : time.toISOString();
}
