/** The program that empties all queues once the faults have ended. */
import type { QueueEntry } from '../../../src/ts/protocol/messages.js';
import { hasReason } from '../../../src/ts/protocol/queues/errors.js';
import { settingsOf } from '../../../src/ts/protocol/queues/settings.js';
import { WALL_START_MS } from '../replica/faults.js';
import type { World } from '../replica/world.js';
import { listDeadLetters, unblockKeys } from './administrator.js';
import type { Client } from './clients.js';
import { receive, settle } from './consumers.js';
import { hasWaitingSends } from './follow_ups.js';
import { type DeadLetter, NEVER } from './history.js';
import type { QueueSpec } from './queues.js';

const PAUSE_MS = 200;
const BATCH = 100;

/** A queue that exists at the end of a run, and its dead letters. */
export interface Survivor {
  readonly queue: QueueSpec;
  readonly entry: QueueEntry;
  readonly dead_letters: readonly DeadLetter[];
}

/**
 * Acknowledges everything. The store's counts only tell it when to stop; the checker decides if anything is missing.
 */
export class Drain {
  /** What the drain is waiting for, or null once it has finished. */
  unfinished: string | null = 'the drain has not begun';
  readonly survivors: Survivor[] = [];

  async run(client: Client): Promise<void> {
    await this.#drainAll(client);
    // No ack can add a send any more, but those that still wait may reach a queue that was drained already.
    for (let is_last = false; !is_last; ) {
      is_last = !(await hasWaitingSends(client, this.survivors));
      await this.#drainAll(client);
      this.unfinished = 'the waiting sends are not forwarded';
      if (!is_last) await client.sleep(PAUSE_MS);
    }
    this.unfinished = null;
  }

  async #drainAll(client: Client): Promise<void> {
    this.survivors.length = 0;
    // The dead-letter queue comes last, because it gains messages until its source is empty.
    const { queues } = client.history;
    const order = queues.toSorted(
      (one, other) => Number(one.name === 'graveyard') - Number(other.name === 'graveyard'),
    );
    for (const queue of order) {
      this.unfinished = `the drain cannot read queue ${queue.name}`;
      while (!(await this.#drain(client, queue))) await client.sleep(PAUSE_MS);
    }
  }

  /** Tries once to drain a queue, and resolves to true if it is empty or gone. */
  async #drain(client: Client, queue: QueueSpec): Promise<boolean> {
    const { catalog, admin } = client.queues;
    const missing = (error: unknown): Promise<undefined> =>
      hasReason(error, 'queue_not_found') ? Promise.resolve(undefined) : Promise.reject(error);
    const entry = await client.attempt(queue, null, catalog.getQueue(queue.name, client.options()).catch(missing));
    if (entry === null || entry === undefined) return entry === undefined;
    const dead_letters: DeadLetter[] = [];
    for (const { name, paused } of entry.groups) {
      if (paused) await client.attempt(queue, name, catalog.setPaused(queue.name, name, false, client.options()));
      await acknowledgeAll(client, queue, name);
      const letters = (await listDeadLetters(client, queue, name)) ?? [];
      // A key that is blocked without a listed dead letter keeps the drain from ending.
      await unblockKeys(client, queue, name, letters);
      dead_letters.push(...letters);
    }
    if (dead_letters.some(({ blocks_key }) => blocks_key)) return false;
    const stats = await client.attempt(queue, null, admin.stats(queue.name, client.options()));
    if (stats === null || stats.queue.version !== entry.version) return false;
    const open = stats.groups.reduce((sum, { ready, in_flight, delayed }) => sum + ready + in_flight + delayed, 0);
    const dead = stats.groups.reduce((sum, group) => sum + group.dead, 0);
    const is_forwarding = dead > 0 && settingsOf(entry).dead_letter_queue !== '';
    if (open > 0 || is_forwarding || dead !== dead_letters.length) {
      this.unfinished = `queue ${queue.name} does not drain: ${JSON.stringify(stats.groups)}`;
      return false;
    }
    if (stats.groups.some(({ expired }) => expired > 0)) client.world.sometimes('messages expire');
    this.survivors.push({ queue, entry, dead_letters });
    return true;
  }
}

/** Corrects the wall clocks that are behind, which would keep a drain waiting for a `deliver_at_ms`. */
export function advanceLateClocks({ machines, timeline }: World): void {
  for (const machine of machines) {
    machine.setWallClock(Math.max(0, WALL_START_MS + timeline.now_ms - machine.wall_ms()));
  }
}

async function acknowledgeAll(client: Client, queue: QueueSpec, group: string): Promise<void> {
  while (client.alive) {
    const request = { queue, group, began_ms: client.history.now_ms, per_key: BATCH, lease_ms: NEVER };
    const deliveries = await receive(client, request, { max: BATCH, lease_ms: 2_000, ...client.options() });
    if (deliveries.length === 0) return;
    await settle(client, 'ack', deliveries);
  }
}
