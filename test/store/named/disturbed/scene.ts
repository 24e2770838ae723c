/** The cluster in which every operation begins, and what operations and disturbances can do in it. */
import { sleep } from '../../../../src/ts/common/time/environment.js';
import type { QueueEntry } from '../../../../src/ts/protocol/messages.js';
import { hasReason, QueueError } from '../../../../src/ts/protocol/queues/errors.js';
import type { CallOptions } from '../../../../src/ts/store_client/queues/connection/connection.js';
import type { ReceivedMessage } from '../../../../src/ts/store_client/queues/receiving/received_messages.js';
import { partitionOfKey } from '../../../../src/ts/store_client/queues/sending/partitioning.js';
import type { OutgoingMessage } from '../../../../src/ts/store_client/queues/sending/sender.js';
import { bodiesOf, message, receiptsOf } from '../fixture.js';
import { type Entry, takeCensus } from './census.js';
import { SteppedCluster } from './stepped_cluster.js';

export const HOUR_MS = 3_600_000;
/** The settings of "jobs". Its first partition is in store 2, and its second in store 3. */
export const JOBS = { partitions: 2, groups: ['default', 'audit'], stores: [2, 3], lease_ms: HOUR_MS };

const RETRY_MS = 200;

/**
 * The queue "jobs" has ready and delayed messages in both groups. The group "default" also has dead letters, and one
 * message in flight. Each partition has the messages of one tenant.
 */
export class Scene {
  readonly cluster = new SteppedCluster();
  readonly clock = this.cluster.clock;
  /** The operation's client. The disturbances use `bystander`. */
  readonly client = this.cluster.connect();
  readonly bystander = this.cluster.connect();
  /** The tenant of each partition of "jobs". */
  tenants: string[] = [];
  /** The ids of the messages that `send` has stored, by body. */
  readonly ids = new Map<string, string>();
  /** The receipt of the message "held 0 0". */
  receipt = '';
  /** Set once a disturbance has begun to delete "jobs" or its group "default". */
  is_deleted = false;
  is_over = false;
  #changes = 0;

  async prepare(): Promise<void> {
    const { queue } = await this.client.catalog.createQueue('jobs', JOBS);
    this.tenants = [0, 1].map((index) => tenantIn(queue, index));
    await this.send('jobs', [...this.messages('dead', [5, 2]), ...this.messages('held', [1])]);
    const leased = await this.take('jobs', 8);
    this.receipt = leased.find(({ body }) => String(body).startsWith('held'))?.receipt ?? '';
    // Each reason covers consecutive messages, which so die in the order of their numbers.
    for (const [reason, pattern] of Object.entries({ timeout: /^dead . 0/, declined: /^dead . [1-4]/ })) {
      const selected = leased.filter(({ body }) => pattern.test(String(body)));
      await this.client.leases.nack('jobs', receiptsOf(selected), { dead: true, reason });
    }
    await this.send('jobs', [
      ...this.messages('ready', [4, 1]),
      ...this.messages('delayed', [3, 1], { delay_ms: HOUR_MS }),
    ]);
  }

  census(): Entry[] {
    return takeCensus(this.cluster);
  }

  /** Makes messages of a kind: `counts` has their number for each partition of "jobs". */
  messages(kind: string, counts: readonly number[], fields: OutgoingMessage = {}): OutgoingMessage[] {
    return counts.flatMap((length, index) =>
      Array.from({ length }, (_, at) =>
        message(`${kind} ${index} ${at}`, { tenant: this.tenants[index] ?? '', ...fields }),
      ),
    );
  }

  /** Stores messages exactly once. */
  async send(queue: string, messages: readonly OutgoingMessage[], client = this.client): Promise<void> {
    this.#changes += 1;
    const producer = { id: BigInt(this.#changes), first_sequence: 1, settled_below: 0 };
    const bodies = bodiesOf(messages.map(({ body = new Uint8Array(0) }) => ({ body })));
    await this.insist(async () => {
      for (const [at, result] of (await client.send(queue, messages, { producer })).entries()) {
        if (result.error !== undefined) throw result.error;
        this.ids.set(bodies[at] ?? '', result.id);
      }
    });
  }

  /** Leases messages that are ready. It is for the preparation, when nothing disturbs. */
  async take(queue: string, count: number): Promise<ReceivedMessage[]> {
    const leased: ReceivedMessage[] = [];
    while (leased.length < count) leased.push(...(await this.client.receive(queue, { max: count - leased.length })));
    return leased.map((each) => ({ ...each, body: Buffer.from(each.body) }));
  }

  /** Repeats a change under its id while it fails for a passing reason, as the SDK does. */
  async insist<Result>(attempt: (options: CallOptions) => Promise<Result>, id?: string): Promise<Result> {
    this.#changes += 1;
    const change = { id: id ?? String(this.#changes), began_ms: this.clock.monotonic_ms(), until_ms: Infinity };
    for (let is_repeated = false; ; is_repeated = true) {
      try {
        return await attempt({ change: { is_repeated, ...change } });
      } catch (error) {
        if (!(error instanceof QueueError && error.retryable) || this.is_over) throw error;
        await sleep(this.clock, RETRY_MS);
      }
    }
  }

  /**
   * Hands each delivery from the group "default" to `handle`, until `isDone`. The leases are short, because the worker may
   * never learn of some.
   */
  async work(
    queue: string,
    isDone: () => boolean,
    handle: (messages: ReceivedMessage[]) => Promise<unknown>,
  ): Promise<void> {
    while (!isDone() && !this.is_over) {
      const messages = await this.insist(() => this.client.receive(queue, { max: 3, wait_ms: 100, lease_ms: 10_000 }));
      if (messages.length > 0) await handle(messages);
    }
  }

  /** Repeats a settlement until the store has answered for each lease. */
  settle(attempt: () => Promise<(QueueError | null)[]>): Promise<void> {
    return this.insist(async () => {
      for (const error of await attempt()) if (error !== null && !hasReason(error, 'lease_lost')) throw error;
    });
  }

  /** Whether the group "default" of a queue has a ready or leased message of one of these kinds. */
  hasOpen(name: string, ...kinds: string[]): boolean {
    return this.census().some(
      (entry) =>
        entry.queue === name && entry.group === 'default' && entry.state !== 'dead' && kinds.includes(kindOf(entry)),
    );
  }

  /** Resolves once a condition holds, or once a deletion may have made it unreachable. */
  async until(holds: () => boolean): Promise<void> {
    for (let pause_ms = 5; !holds() && !this.is_deleted && !this.is_over; pause_ms = Math.min(2 * pause_ms, 100))
      await sleep(this.clock, pause_ms);
  }
}

/** The first word of a message's body. */
export function kindOf({ body }: Pick<Entry, 'body'>): string {
  return body.slice(0, body.indexOf(' '));
}

/** Whether an entry belongs to the group "default" of "jobs", at which most operations aim. */
export function isTarget({ queue, group }: Entry): boolean {
  return queue === 'jobs' && group === 'default';
}

/** The entries that messages have once they are ready in some groups. */
export function readyIn(queue: string, groups: readonly string[], messages: readonly OutgoingMessage[]): Entry[] {
  return messages.flatMap(({ body }) =>
    groups.map((group) => ({ queue, group, state: 'ready' as const, body: String(body).trim() })),
  );
}

function tenantIn(queue: QueueEntry, index: number): string {
  return [...'abcdefgh'].find((tenant) => partitionOfKey(queue, tenant) === index) ?? '';
}
