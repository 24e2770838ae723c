/** The queue "orders" in a virtual store, with sends of the mode `once`. Follow-ups come from "parts". */
import type { ExecutionContext } from 'ava';
import { DedupConflictError } from '../../../../src/ts/protocol/queues/dedup_conflict.js';
import { dedupIdsOf } from '../../../../src/ts/store/features/dedup/state/dedup_ids.js';
import type { NewQueueSettings } from '../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import type { OutgoingMessage, SendResult } from '../../../../src/ts/store_client/queues/sending/sender.js';
import { message, sendAll } from '../fixture.js';
import { startOutbox } from '../sources/fixture.js';

/** The `dedup_window_ms` and the `history_ms` of the queue. Virtual time costs real time, so both are short. */
export const WINDOW_MS = 20_000;
export const HISTORY_MS = 100_000;

/** A message of the mode `once`. */
export function once(dedup_id: string, body: string, fields: OutgoingMessage = {}): OutgoingMessage {
  return message(body, { dedup_id, dedup_mode: 'once', ...fields });
}

/** A result as `stored`, `duplicate`, `conflict STATE` or the code of another error. */
export function outcomeOf(result: SendResult): string {
  if (result.error instanceof DedupConflictError) return `conflict ${result.error.message_state}`;
  if (result.error !== undefined) return result.error.reason;
  return result.duplicate ? 'duplicate' : 'stored';
}

export async function startOnce(t: ExecutionContext, settings: NewQueueSettings = {}) {
  const world = await startOutbox(t, { dedup_window_ms: WINDOW_MS, history_ms: HISTORY_MS, ...settings });
  const { client, run, clock, store } = world;
  return {
    ...world,
    /** Sends one batch, and resolves to its outcomes. */
    outcomes: async (...messages: OutgoingMessage[]) => (await run(client.send('orders', messages))).map(outcomeOf),
    /** Sends a message that must be stored, and resolves to its id. */
    first: async (sent: OutgoingMessage) => (await run(sendAll(client, 'orders', sent)))[0] ?? '',
    /** Sends messages with an ack, and waits until they have moved. */
    async followUp(...messages: OutgoingMessage[]): Promise<void> {
      await run(sendAll(client, 'parts', message('sender')));
      const { receipt } = await world.next('parts');
      const sends = [messages.map((each) => ({ queue: 'orders', message: each }))];
      await run(client.leases.ack('parts', [receipt], { sends }));
      await clock.advance(100);
    },
    list: async (state: 'ready' | 'dead', group = 'default') =>
      (await run(client.admin.listMessages('orders', { state, group, limit: 1_000 }))).messages,
    /** The number of ids that the first partition remembers. */
    idCount: () => dedupIdsOf(store.partition('orders'))?.once.rows.count ?? 0,
  };
}

/** The result of `startOnce`. */
export type OnceWorld = Awaited<ReturnType<typeof startOnce>>;
