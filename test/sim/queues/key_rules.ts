/** The rules on idempotency keys: only `new_keys` changes one, it does so for good, and no two messages share one. */
import { type Delivery, describe, type History, type Intervention, NEVER } from './history.js';
import { groupBy } from './lease_rules.js';

/** Checks the keys of all deliveries. */
export function checkKeys(history: History): void {
  for (const same of groupBy(history.deliveries, ({ idempotency_key }) => idempotency_key).values()) {
    // The copies of a dead letter have the key of their origin, which a group that is created again may send twice.
    const works = new Set(same.map(({ message, receive }) => `${message.origin?.id ?? message.id} ${receive.group}`));
    if (works.size > 1) history.violate('shared idempotency key', [...works].join(' and '));
  }
  for (const runs of groupBy(history.deliveries, ({ message, group_id }) => `${message.id} ${group_id}`).values()) {
    runs.sort((one, other) => one.lease - other.lease);
    for (const [at, later] of runs.entries()) checkRun(history, runs.slice(0, at), later);
  }
}

function checkRun(history: History, earlier: readonly Delivery[], later: Delivery): void {
  const previous = earlier.at(-1);
  if (previous === undefined) return;
  const { message, receive, idempotency_key } = later;
  const renewals = history.interventions.filter(
    ({ new_keys, queue, group, ids }) =>
      new_keys && queue === message.queue && group === receive.group && ids?.includes(message.id) !== false,
  );
  if (idempotency_key === previous.idempotency_key) {
    // A dead letter may have left the history, where no replay reaches it.
    if (history.isAffected(message, receive.group, NEVER, 'redrive')) return;
    if (renewals.some((each) => each.new_keys === 'whole history' && liesBetween(each, previous, later)))
      history.violate('key not renewed', describe(later));
    return;
  }
  history.world.sometimes('a message gets new keys');
  if (
    !renewals.some(({ began_ms, ended_ms }) => began_ms <= later.received_ms && ended_ms >= previous.receive.began_ms)
  )
    history.violate('key changed', describe(later));
  if (earlier.some((each) => each.idempotency_key === idempotency_key))
    history.violate('earlier key returned', describe(later));
}

function liesBetween({ began_ms, ended_ms }: Intervention, earlier: Delivery, later: Delivery): boolean {
  return earlier.received_ms < began_ms && ended_ms < later.receive.began_ms;
}
