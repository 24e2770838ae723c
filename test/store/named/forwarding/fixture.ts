/** Applies acks with sends to the state machine of ../replicated/leases/fixture.ts. */

import type { ForwardedMessage } from '../../../../src/ts/protocol/messages.js';
import { SettleAction } from '../../../../src/ts/protocol/queues/methods.js';
import { waitingSendsOf } from '../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { NO_REQUEST_FIELDS } from '../../../../src/ts/store_client/queues/settling/ack_sends.js';
import type { Leased, TestQueue } from '../replicated/leases/fixture.js';

/** A message for another queue. Replicas never decode a record, so the body alone serves as one. */
export function forwarded(body: string, queue_uid = 7, partition = 0): ForwardedMessage {
  return { queue_uid, queue: `queue${queue_uid}`, partition, record: Buffer.from(body), ...NO_REQUEST_FIELDS };
}

/** Acknowledges leases, each with its own list of sends. */
export function ackWith(
  queue: TestQueue,
  leased: readonly Leased[],
  sends: readonly ForwardedMessage[][],
  refused: number[] = [],
) {
  const settlement = {
    action: SettleAction.ACK,
    ids: leased.map(({ id }) => id),
    leases: leased.map(({ lease }) => lease),
  };
  return queue.apply('ack_with_sends', {
    settlement,
    send_counts: sends.map(({ length }) => length),
    sends: sends.flat(),
    refused,
  });
}

/** The bodies of the waiting sends, target by target. */
export function waitingBodies({ partition, replica }: TestQueue, queue_uid?: number): string[] {
  const targets = [...waitingSendsOf(partition).targets()].filter(
    (each) => each.queue_uid === (queue_uid ?? each.queue_uid),
  );
  return targets.flatMap(({ refs }) => Array.from(refs.from(0), (ref) => replica.read(ref)));
}
