import type { ChildOutcome, QueueEntry, StepResponse } from '../../protocol/messages.js';
import { hasReason, QueueError } from '../../protocol/queues/errors.js';
import { parseReceipt, type Receipt } from '../../protocol/queues/ids.js';
import { checkBatch } from '../../protocol/queues/limits.js';
import { checkMessage } from '../../protocol/queues/message.js';
import type { ArgumentsOf } from '../../protocol/queues/methods.js';
import { DEFAULT_GROUP } from '../../protocol/queues/settings.js';
import { checkEntry, StepKind } from '../../protocol/queues/workflows.js';
import { lookUpTarget, toForwarded } from './ack_sends.js';
import { type CatalogClient, leaseGroup } from './catalog_client.js';
import type { CallOptions, QueueConnection } from './connection.js';
import { PAGE_SIZE } from './message_pages.js';
import { partitionOf } from './partitioning.js';
import type { OutgoingMessage } from './sender.js';
import { locate, type MessageSelector, requireId } from './status_client.js';

const WAIT_KINDS = { time: StepKind.sleep, signal: StepKind.signal, children: StepKind.join } as const;

/** Names a step of a leased message. */
export interface StepName {
  readonly receipt: string;
  readonly name: string;
}

/** A wait. Without `timeout_ms` it has no deadline. */
export interface Wait extends StepName {
  readonly for: keyof typeof WAIT_KINDS;
  readonly timeout_ms?: number | undefined;
}

/** A part of a spawn. */
export interface SpawnPart extends StepName {
  /** The children's queue, and its group whose outcome counts. */
  readonly queue: string;
  readonly group?: string;
  readonly messages: readonly OutgoingMessage[];
  /** @default 0 */
  readonly first_index?: number;
  /** @default true */
  readonly done?: boolean;
  /** Whether the parent gets the children's results and reasons. */
  readonly shares_details: boolean;
}

/** Selects a page of children, as in `ListChildrenRequest`. */
export type ChildSelection = Omit<ArgumentsOf<'ListChildren'>, 'id'> & { readonly group?: string };

/** A page of children. `next` is the `from` of the next page, or 0 on the last page. */
export interface ChildPage {
  readonly children: (ChildOutcome & { readonly index: number })[];
  readonly next: number;
}

/** Records the steps of workflows, signals them, and lists their children. A value is JSON text, or '' for none. */
export class WorkflowClient {
  readonly #connection: QueueConnection;
  readonly #catalog: CatalogClient;

  constructor(connection: QueueConnection, catalog: CatalogClient) {
    this.#connection = connection;
    this.#catalog = catalog;
  }

  /** Records the value of a step, and resolves to the first value that was recorded under its name. */
  async record(
    queue: string,
    { receipt, name, value = '' }: StepName & { readonly value?: string },
    options?: CallOptions,
  ): Promise<string> {
    checkEntry(name, value);
    return (await this.#step(await this.#leaseOf(queue, receipt, options), { name, value }, options)).value;
  }

  /** Ends the lease until the wait is over, or records the end of a wait that is over. */
  async suspend(queue: string, wait: Wait, options?: CallOptions): Promise<StepResponse> {
    const { receipt, name, timeout_ms } = wait;
    checkEntry(name, '');
    return this.#step(
      await this.#leaseOf(queue, receipt, options),
      { kind: WAIT_KINDS[wait.for], name, timeout_ms },
      options,
    );
  }

  /** Stores those children of a part that the spawn lacks, and resolves to the number of its children so far. */
  async spawn(queue: string, part: SpawnPart, options?: CallOptions): Promise<number> {
    const { name, group = DEFAULT_GROUP, messages, first_index = 0, done = true, shares_details } = part;
    checkEntry(name, '');
    checkBatch(
      messages.length,
      messages.reduce((sum, each) => sum + checkMessage(each), 0),
    );
    const lease = await this.#leaseOf(queue, part.receipt, options);
    const target = await lookUpTarget(this.#catalog, part.queue, options, 'a workflow');
    const store = async (fields: ArgumentsOf<'RecordStep'>): Promise<number> =>
      Number((await this.#step(lease, { kind: StepKind.spawn, name, done, ...fields }, options)).value);
    let child_group_id: number;
    try {
      if (target instanceof QueueError) throw target;
      child_group_id = leaseGroup(target, group).group_id;
    } catch (error) {
      if (!hasReason(error, 'queue_not_found', 'group_not_found')) throw error;
      // The store takes an empty part at the end of this one only if an earlier attempt has stored these children.
      return store({ first_index: Math.max(1, first_index + messages.length) }).catch((refusal: unknown) => {
        throw hasReason(refusal, 'invalid_argument') ? error : refusal;
      });
    }
    await this.#connection.levels.check('workflows', options, target.partitions);
    const seed = BigInt(this.#connection.environment.random());
    const sends = messages.map((each, at) => toForwarded(target, partitionOf(target, each, seed, at), each));
    return store({ first_index, child_group_id, shares_details, sends });
  }

  /** Stores a signal for a message. Resolves to true if the message had a signal of this name already. */
  async signal(
    queue_name: string,
    which: MessageSelector,
    name: string,
    value: string,
    options?: CallOptions,
  ): Promise<boolean> {
    checkEntry(name, value);
    return this.#catalog.withQueue(queue_name, options, async (queue) => {
      const { index, fields } = locate(queue, which);
      await this.#checkLevel(queue, index, options);
      const request = { name, value, ...fields };
      return (await this.#connection.callPartition('SignalMessage', { queue, index }, request, options)).count === 0;
    });
  }

  /** Reads a page of the children of a message that have failed or have a result. */
  listChildren(
    name: string,
    text: string,
    { group = DEFAULT_GROUP, limit = PAGE_SIZE, ...rest }: ChildSelection,
    options?: CallOptions,
  ): Promise<ChildPage> {
    return this.#catalog.withGroup(name, group, options, async (target) => {
      const { index, id } = requireId(target.queue, text);
      await this.#checkLevel(target.queue, index, options);
      const page = await this.#connection.callPartition(
        'ListChildren',
        { index, ...target },
        { id, limit, ...rest },
        options,
      );
      return {
        children: page.children.flatMap(({ number, child }) => (child ? { index: number, ...child } : [])),
        next: page.next,
      };
    });
  }

  async #leaseOf(name: string, text: string, options: CallOptions | undefined): Promise<[QueueEntry, Receipt]> {
    const parse = (queue: QueueEntry): [QueueEntry, Receipt] | null => {
      const receipt = parseReceipt(queue, text);
      return receipt !== null && receipt.group_id <= queue.last_group_id ? [queue, receipt] : null;
    };
    // The cached entry may be that of an earlier queue with the same name, or may lack a new group.
    const lease =
      (await this.#catalog.withQueue(name, options, async (queue) => parse(queue))) ??
      parse(await this.#catalog.getQueue(name, options));
    if (lease === null)
      throw new QueueError('invalid_receipt', `this is not a receipt of queue "${name}"`, false, 'receipt');
    return lease;
  }

  async #step(
    [queue, { index, group_id, id, lease }]: [QueueEntry, Receipt],
    fields: ArgumentsOf<'RecordStep'>,
    options: CallOptions | undefined,
  ): Promise<StepResponse> {
    await this.#checkLevel(queue, index, options);
    return this.#connection.callPartition('RecordStep', { queue, index, group_id }, { id, lease, ...fields }, options);
  }

  #checkLevel({ partitions }: QueueEntry, index: number, options: CallOptions | undefined): Promise<void> {
    return this.#connection.levels.check('workflows', options, partitions.slice(index, index + 1));
  }
}
