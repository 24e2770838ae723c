/** Sends to the queues that are pubs from the configuration files, through a `Producer`. */
import { randomUUID } from 'node:crypto';
import type { Logger } from '../../../common/diagnostics/logger.js';
import type { TlsSettings } from '../../../common/net/tls_settings.js';
import type { EnqueueItem } from '../../../producer/item.js';
import type { Producer } from '../../../producer/producer.js';
import type { EnqueueResult } from '../../../producer/send/pending.js';
import { UINT64_MAX } from '../../../protocol/limits.js';
import type { QueueEntry } from '../../../protocol/messages.js';
import { QueueError, type QueueErrorReason } from '../../../protocol/queues/errors.js';
import { formatMessageId } from '../../../protocol/queues/ids.js';
import { checkBatch } from '../../../protocol/queues/limits.js';
import { RetCode } from '../../../protocol/ret_code.js';
import { EnqueueError } from '../../../store_client/enqueue_error.js';
import { TIMEOUT_MS } from '../../../store_client/queues/connection/connection.js';
import type { SendResult } from '../../../store_client/queues/sending/sender.js';
import type { ApiMessage } from './send.js';

/** The configuration files that define the pubs. */
export interface PubFiles {
  readonly global_config_path: string;
  /** The name of the topic. */
  readonly topic: string;
}

interface OpenProducer {
  readonly producer: Producer;
  readonly default_handle_id: number;
}

const REASONS: ReadonlyMap<number, QueueErrorReason> = new Map([
  [RetCode.ARG, 'invalid_argument'],
  [RetCode.SIZE_TOO_LARGE, 'message_too_large'],
  [RetCode.PROPOSE_FAST_REJECT, 'overloaded'],
]);

/** Sends messages as items. It loads the producer on first use. */
export class PubSender {
  readonly #files: PubFiles | undefined;
  readonly #logger: Logger;
  readonly #tls: TlsSettings | undefined;
  #opened: Promise<OpenProducer> | undefined;

  constructor(files: PubFiles | undefined, logger: Logger, tls?: TlsSettings) {
    this.#tls = tls;
    this.#files = files;
    this.#logger = logger;
  }

  /** Resolves to the outcome of each message. Rejects, and sends nothing, if a message is invalid. */
  async send(queue: QueueEntry, messages: readonly ApiMessage[]): Promise<SendResult[]> {
    if (this.#files === undefined) {
      const remedy = 'use a Producer, or a gateway that has the configuration files';
      throw new QueueError('defined_in_files', `"${queue.name}" is a pub: ${remedy}`);
    }
    checkBatch(
      messages.length,
      messages.reduce((bytes, { body }) => bytes + body.length, 0),
    );
    this.#opened ??= this.#open(this.#files);
    const { producer, default_handle_id } = await this.#opened;
    const items = messages.map((message) => toItem(message, queue.pub_id, default_handle_id));
    const results = await producer.enqueueAll(items).catch((error: unknown) => {
      throw error instanceof EnqueueError ? toQueueError(error) : error;
    });
    return results.map(({ placement, error }) =>
      error === undefined ? { id: idOf(queue, placement), duplicate: false } : { error: toQueueError(error) },
    );
  }

  /** Closes the producer's connections. */
  async close(): Promise<void> {
    const opened = await this.#opened?.catch(() => undefined);
    await opened?.producer.close();
  }

  async #open({ global_config_path, topic }: PubFiles): Promise<OpenProducer> {
    const { Producer } = await import('../../../producer/producer.js');
    const { loadConfig, requireTopic } = await import('../../../config/client_config.js');
    const onWarning = (warning: string): void =>
      this.#logger.warn({ warning }, 'the producer of the API has a warning');
    try {
      const config = loadConfig({ global_config_path, onWarning: () => undefined });
      const [default_handle_id = 1] = requireTopic(config, topic, undefined, 'gateway').topic.topic.handle_ids;
      const producer = new Producer({ global_config_path, topic, tls: this.#tls, timeout_ms: TIMEOUT_MS, onWarning });
      return { producer, default_handle_id };
    } catch (error) {
      this.#opened = undefined;
      this.#logger.error({ error }, 'cannot load the configuration of the pubs');
      throw new QueueError('unavailable', 'the gateway cannot load the configuration of the pubs: see its log');
    }
  }
}

function toItem(message: ApiMessage, pub_id: number, default_handle_id: number): EnqueueItem {
  const { body, key, headers, delay_ms, deliver_at_ms, handle_id = default_handle_id } = message;
  const is_uin = key !== undefined && /^[1-9]\d{0,19}$/.test(key) && BigInt(key) <= UINT64_MAX;
  return {
    pub_id,
    handle_id,
    buffer: body,
    ...(key !== undefined && (is_uin ? { uin: BigInt(key) } : { key })),
    ...(headers.length > 0 && { user_cookies: Object.fromEntries(headers.map(({ name, value }) => [name, value])) }),
    ...(delay_ms !== undefined && { delay_ms }),
    ...(deliver_at_ms !== undefined && { deliver_at: new Date(deliver_at_ms) }),
  };
}

/** The id under which lease groups receive the item. A delayed item has no cursor yet, and so gets a random id. */
function idOf(queue: QueueEntry, { store_id, queue_id, cursor }: EnqueueResult): string {
  const index = queue.partitions.findIndex((each) => each.store_id === store_id && each.queue_id === queue_id);
  const id = Number(cursor);
  return index === -1 || !Number.isSafeInteger(id) ? randomUUID() : formatMessageId(queue, { index, id });
}

function toQueueError({ ret, message, outcome_unknown }: EnqueueError): QueueError {
  return new QueueError(REASONS.get(ret) ?? 'unavailable', message, outcome_unknown);
}
