/** The master's part of the way back from a dead-letter queue. leases/returns.ts has the replicated part. */
import {
  decode,
  type Init,
  type MessageOrigin,
  type QueueEntry,
  type QueueMessage,
  type QueueTarget,
  type ReturnRequest,
  type ScanResponse,
  type SendRequest,
  type SendResponse,
} from '../../../../protocol/messages.js';
import { checkArgument, checkInteger, hasReason, QueueError } from '../../../../protocol/queues/errors.js';
import { parseMessageId } from '../../../../protocol/queues/ids.js';
import {
  BATCH_BYTES_MAX,
  BODY_BYTES_MAX,
  checkBatch,
  checkKey,
  PRIORITY_MAX,
} from '../../../../protocol/queues/limits.js';
import type { QueueConnection } from '../../../../store_client/queues/connection.js';
import { type CommandTarget, type QueueContext, targetOf } from '../../context.js';
import type { RecordReader } from '../../record_reader.js';
import type { MessageRef } from '../../replicated/leases/message_ref.js';
import type { Partition } from '../../replicated/leases/partition.js';
import { BackgroundTasks } from '../background/background.js';
import { checkJobsLevel } from '../jobs_level.js';
import { prepare, proposeSend } from '../methods/send.js';
import { workOf } from '../methods/send_throttle.js';
import { takeStep } from './scan.js';

/** The most messages that one step examines, and that one batch sends back. */
const STEP_MESSAGES_MAX = 256;
/** Keeps a failed call short, because the work starts again anyway. */
const CALL_OPTIONS = { timeout_ms: 2_000 };
const FEATURE = 'a redrive from a dead_letter_queue';

/**
 * Sends messages of a dead-letter queue back to the groups in which they failed. Each travels with its position as a
 * sequence number, and the target remembers the highest one, so a repetition stores nothing twice.
 */
export class Returner {
  readonly #context: QueueContext;
  readonly #connection: QueueConnection;
  readonly #reader: RecordReader;
  readonly #tasks: BackgroundTasks;

  constructor(context: QueueContext, connection: QueueConnection, reader: RecordReader) {
    this.#context = context;
    this.#connection = connection;
    this.#reader = reader;
    this.#tasks = new BackgroundTasks(context, 'cannot return messages from a dead_letter_queue; will retry');
  }

  /** Handles a ReturnMessages request. It answers once the messages have arrived. */
  async returnMessages(target: QueueTarget, request: ReturnRequest): Promise<Init<ScanResponse>> {
    const { origin: queue, groups, reason, progress, change } = request;
    checkArgument(queue !== undefined, 'the request needs the queue that the messages came from');
    checkBatch(request.ids.length);
    this.#context.partition(target);
    checkJobsLevel(this.#context, this.#context.paxosGroupOf(target), FEATURE);
    const ids = new Set(request.ids.map((id) => id.toLowerCase()));
    const matches = (origin: MessageOrigin | undefined): boolean =>
      origin !== undefined &&
      parseMessageId(queue, origin.id) !== null &&
      groups.includes(origin.group) &&
      (ids.size === 0 || ids.has(origin.id)) &&
      origin.reason.includes(reason);
    const response = await takeStep(this.#context, target, {
      name: 'return',
      progress,
      change,
      step: async (partition, from, before, record) => {
        const [refs, next] = candidatesOf(partition, from, before);
        const messages = await this.#read(target, refs);
        const take = refs.flatMap(({ id }, at) => (matches(messages[at]?.origin) ? id : []));
        return [await this.#context.apply(target, 'returns', { take, change: record }), next];
      },
    });
    await this.#sendAll(target).catch((error: unknown) => {
      throw error instanceof QueueError ? new QueueError('unavailable', error.message, true) : error;
    });
    return response;
  }

  /** Continues the returns of a partition whose request has failed, or whose master has changed. */
  check(partition: Partition): void {
    if (partition.returning.count > 0) this.#tasks.start(sourceOf(partition), () => this.#sendAll(targetOf(partition)));
  }

  /** Several calls may run at once, because each batch begins with the oldest message that has not been removed. */
  async #sendAll(target: CommandTarget): Promise<void> {
    for (;;) {
      const partition = this.#context.find(target);
      if (partition === undefined || partition.returning.count === 0) return;
      const refs = batchOf(partition.returning.from(0), BODY_BYTES_MAX);
      const refused = await this.#send(sourceOf(partition), refs, await this.#read(target, refs));
      await this.#context.apply(target, 'returns', { sent_before: (refs.at(-1)?.position ?? 0) + 1, refused });
    }
  }

  /** Resolves to the positions of the messages whose queue or group no longer exists. */
  async #send(source: string, refs: readonly MessageRef[], messages: readonly QueueMessage[]): Promise<number[]> {
    const queues = new Map<string, QueueEntry | undefined>();
    const sends = new Map<
      string,
      { queue: QueueEntry; index: number; messages: QueueMessage[]; sequences: number[] }
    >();
    const refused: number[] = [];
    for (const [at, message] of messages.entries()) {
      const { queue: name = '', group, id = '' } = message.origin ?? {};
      if (!queues.has(name)) queues.set(name, await this.#resolve(name));
      const [queue, position] = [queues.get(name), refs[at]?.position ?? 0];
      const index = queue && parseMessageId(queue, id)?.index;
      if (index === undefined || !queue?.groups.some((each) => each.name === group && !each.uses_cursors)) {
        refused.push(position);
        continue;
      }
      const key = `${queue.queue_uid}/${index}`;
      const send = sends.get(key) ?? { queue, index, messages: [], sequences: [] };
      sends.set(key, send);
      send.messages.push(message);
      send.sequences.push(position);
    }
    for (const { queue, index, ...send } of sends.values()) {
      await this.#connection.callPartition(
        'Send',
        { queue, index },
        { source, is_return: true, ...send },
        CALL_OPTIONS,
      );
    }
    return refused;
  }

  async #resolve(name: string): Promise<QueueEntry | undefined> {
    try {
      return (await this.#connection.callCatalog('GetQueue', { name }, CALL_OPTIONS)).queue;
    } catch (error) {
      if (hasReason(error, 'queue_not_found')) return undefined;
      throw error;
    }
  }

  async #read({ queue_id }: CommandTarget, refs: readonly MessageRef[]): Promise<QueueMessage[]> {
    return (await this.#reader.read(queue_id, refs)).map((record) => decode('QueueMessage', record));
  }
}

/** Handles a Send request with `is_return`, on the master of the partition that the messages came from. */
export function sendReturned(context: QueueContext, target: QueueTarget, request: SendRequest): Promise<SendResponse> {
  // Each message enters only the group in which it failed.
  const work = workOf(request.messages, 1);
  return context.throttle.run(target.queue_uid, work, () => proposeReturned(context, target, request));
}

function proposeReturned(context: QueueContext, target: QueueTarget, request: SendRequest): Promise<SendResponse> {
  const { source, sequences } = request;
  checkKey('source', source);
  checkBatch(sequences.length);
  checkArgument(source !== '' && sequences.length === request.messages.length, 'each message needs a sequence number');
  const partition = context.partition(target);
  checkJobsLevel(context, context.paxosGroupOf(target), FEATURE);
  // The partition's entry lists only the first of its partitions, but an id may name any of them.
  const queue = { ...partition.queue, partitions: new Array(partition.index + 1) };
  const returned: { ids: number[]; group_ids: number[] } = { ids: [], group_ids: [] };
  const messages = request.messages.map(({ body, key, headers, buffer_type, priority, tenant, origin }, at) => {
    const sequence = sequences[at] ?? 0;
    checkInteger('each sequence number', sequence, (sequences[at - 1] ?? 0) + 1);
    checkInteger('priority', priority, 0, PRIORITY_MAX);
    const address = parseMessageId(queue, origin?.id ?? '');
    checkArgument(origin !== undefined && address?.index === partition.index, 'a message is not from this partition');
    const group = queue.groups.find(({ name }) => name === origin.group);
    // The sender looks the group up again, and keeps the message if the group has been deleted.
    if (group === undefined) throw new QueueError('unavailable', `the partition has no group "${origin.group}"`);
    returned.ids.push(address.id);
    returned.group_ids.push(group.group_id);
    const original = { dedup_id: origin.dedup_id || undefined, sent_at_ms: origin.sent_at_ms };
    return prepare(partition, { body, key, headers, buffer_type, priority, tenant, ...original }, sequence);
  });
  const unused = { attempt: undefined, durable_source: undefined, schedule: undefined };
  return proposeSend(context, partition, {
    ...unused,
    messages,
    producer_id: 0n,
    settled_below: 0,
    source,
    copied_through: 0,
    returned,
  });
}

function sourceOf({ queue, index }: Partition): string {
  return `return/${queue.queue_uid}/${index}`;
}

/** The next messages that may still wait in a group, and the first position after them. */
function candidatesOf(partition: Partition, from: number, before: number): [refs: MessageRef[], next: number] {
  const { groups, messages, history_end } = partition;
  const lists: Iterable<MessageRef>[] = groups.size === 0 ? [messages.from(Math.max(from, history_end))] : [];
  for (const group of groups.values()) {
    lists.push(...group.backlogFrom(from), group.dead.from(from), refsOf(group.unsettledFrom(from)));
  }
  const found = new Map<number, MessageRef>();
  // The result is complete only up to the lowest position at which the search of a list has stopped.
  let end = before;
  for (const list of lists) {
    const refs = batchOf(list, Number.POSITIVE_INFINITY);
    if (refs.length === STEP_MESSAGES_MAX) end = Math.min(end, (refs.at(-1)?.position ?? 0) + 1);
    for (const ref of refs) found.set(ref.position, ref);
  }
  const sorted = [...found.values()]
    .filter(({ position }) => position < end)
    .sort((one, other) => one.position - other.position);
  const refs = batchOf(sorted, BATCH_BYTES_MAX);
  return [refs, sorted[refs.length]?.position ?? end];
}

function* refsOf(deliveries: Iterable<{ readonly ref: MessageRef }>): Generator<MessageRef> {
  for (const { ref } of deliveries) yield ref;
}

/** The first messages of a list, as many as fit into a batch, but at least one. */
function batchOf(list: Iterable<MessageRef>, bytes_max: number): MessageRef[] {
  const refs: MessageRef[] = [];
  let bytes = 0;
  for (const ref of list) {
    bytes += ref.length;
    if (refs.length === STEP_MESSAGES_MAX || (refs.length > 0 && bytes > bytes_max)) break;
    refs.push(ref);
  }
  return refs;
}
