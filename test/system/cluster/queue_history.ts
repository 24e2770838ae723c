/**
 * Checks the journal of some workers against the guarantees of named queues. A worker that outlives its lease may
 * record a delivery late, so lease numbers give the order of the deliveries. The journal gives the order of the work.
 */
import type { Delivery, JournalRecord } from './queue_journal.js';

/** The ids that the sender got for the messages of each key, in the order in which it sent them. */
export type SentIds = ReadonlyMap<string, readonly string[]>;

/** Describes each violated guarantee in a line. */
export function findViolations(sent: SentIds, records: readonly JournalRecord[]): string[] {
  const last_leases = new Map<string, number>();
  for (const { id, lease } of deliveriesOf(records, 'received')) {
    last_leases.set(id, Math.max(lease, last_leases.get(id) ?? 0));
  }
  const report = (problem: string, deliveries: Iterable<Partial<Delivery>>): string[] =>
    Array.from(deliveries, (delivery) => `${problem}: ${JSON.stringify(delivery)}`);
  const hasOtherId = ({ id, key, position }: Delivery): boolean => sent.get(key)?.[position] !== id;
  const hasLaterLease = ({ id, lease }: Delivery): boolean => last_leases.get(id) !== lease;
  return [
    ...report('lost', neverHandled(sent, records)),
    ...report('stored under another id', deliveriesOf(records, 'received').filter(hasOtherId)),
    ...report('lease given out twice', repeatedLeases(records)),
    ...report('delivered again after this ack', deliveriesOf(records, 'acked').filter(hasLaterLease)),
    ...report('handled out of order', handledEarly(records)),
    ...report('delivered out of order', deliveredEarly(sent, records, last_leases)),
  ];
}

/** The deliveries that the records of one event list. */
export function deliveriesOf(records: readonly JournalRecord[], event: JournalRecord['event']): Delivery[] {
  return records.flatMap((record) => (record.event === event ? record.deliveries : []));
}

function* neverHandled(sent: SentIds, records: readonly JournalRecord[]): Generator<Partial<Delivery>> {
  const handled = new Set(deliveriesOf(records, 'handled').map(({ id }) => id));
  for (const [key, ids] of sent) {
    for (const [position, id] of ids.entries()) if (!handled.has(id)) yield { id, key, position };
  }
}

function* repeatedLeases(records: readonly JournalRecord[]): Generator<Delivery> {
  const seen = new Set<string>();
  for (const delivery of deliveriesOf(records, 'received')) {
    const name = `${delivery.key}/${delivery.lease}`;
    if (seen.has(name)) yield delivery;
    seen.add(name);
  }
}

/** The deliveries that were handled before the previous message of their key had been handled. */
function* handledEarly(records: readonly JournalRecord[]): Generator<Delivery> {
  const next_positions = new Map<string, number>();
  for (const delivery of deliveriesOf(records, 'handled')) {
    const next = next_positions.get(delivery.key) ?? 0;
    if (delivery.position > next) yield delivery;
    next_positions.set(delivery.key, Math.max(next, delivery.position + 1));
  }
}

/** A delivery must follow the previous message of its key in the same reply, or else that message's last delivery. */
function* deliveredEarly(
  sent: SentIds,
  records: readonly JournalRecord[],
  last_leases: ReadonlyMap<string, number>,
): Generator<Delivery> {
  for (const { event, deliveries } of records) {
    if (event !== 'received') continue;
    const in_reply = new Set<string>();
    for (const delivery of deliveries) {
      in_reply.add(delivery.id);
      const previous = sent.get(delivery.key)?.[delivery.position - 1];
      if (previous === undefined || in_reply.has(previous)) continue;
      if ((last_leases.get(previous) ?? Number.POSITIVE_INFINITY) > delivery.lease) yield delivery;
    }
  }
}
