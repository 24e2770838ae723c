/**
 * The rules on deliveries. They compare the leases of one group that exclude each other: those of a key, or those of a
 * message without a key.
 */
import { type Delivery, describe, type History, NEVER, type Settlement, scopedKey } from './history.js';
import { EXTRA_GROUP } from './queues.js';

/** The group's clock counts whole milliseconds. */
const ROUNDING_MS = 2;

/** Records the violations of the rules on deliveries in the history. */
export function checkLeases(history: History): void {
  const laneOf = ({ message, group_id }: Delivery): string =>
    `${message.instance} ${group_id} ${scopedKey(message.sent.content) || message.id}`;
  for (const lane of groupBy(history.deliveries, laneOf).values()) {
    lane.sort((one, other) => one.lease - other.lease);
    for (const [index, earlier] of lane.entries()) {
      const later = lane.slice(index + 1);
      const live_until_ms = liveUntil(history, earlier);
      for (const each of later) {
        checkExclusion(history, earlier, live_until_ms, each);
        checkOrder(history, lane, earlier, each);
      }
      checkStaleReceipts(history, earlier, later);
    }
    for (const deliveries of groupBy(lane, ({ message }) => message.id).values()) checkAttempts(history, deliveries);
  }
}

/** Whether a worker was told that its ack of this lease succeeded. */
export function isAcknowledged({ settlements }: Delivery): boolean {
  return settlements.some(({ action, outcome }) => action === 'ack' && outcome === 'applied');
}

/** Splits items by a key, and keeps their order. */
export function groupBy<Item>(items: readonly Item[], keyOf: (item: Item) => string): Map<string, Item[]> {
  const groups = new Map<string, Item[]>();
  for (const item of items) {
    const key = keyOf(item);
    const group = groups.get(key);
    if (group === undefined) groups.set(key, [item]);
    else group.push(item);
  }
  return groups;
}

/** No second lease of a message or of its key is granted while the first is live, and none after the message's ack. */
function checkExclusion(history: History, earlier: Delivery, live_until_ms: number, later: Delivery): void {
  const { message, receive } = earlier;
  const is_same = later.message === message;
  const overlaps = later.received_ms < live_until_ms && !later.ahead.includes(earlier);
  const is_reversed = later.received_ms < receive.began_ms || later.lease === earlier.lease;
  if (!overlaps && !is_reversed && !(is_same && isAcknowledged(earlier))) return;
  const detail = `${describe(later)} arrived at ${later.received_ms.toFixed(0)} ms, after ${describe(earlier)}`;
  if (is_reversed) history.violate('lease numbers out of order', detail);
  if (history.isAffected(message, receive.group, later.received_ms, 'replay')) return;
  if (is_same && isAcknowledged(earlier)) history.violate('acknowledged message returned', detail);
  if (!overlaps) return;
  const is_discarded =
    message.queue.settings.retention_ms !== 0 ||
    history.isAffected(message, receive.group, later.received_ms, 'purge', 'cancel');
  const until = `, which was live until ${live_until_ms.toFixed(0)} ms`;
  if (is_same) history.violate('two leases of a message', detail + until);
  else if (!is_discarded) history.violate('two leases of a key', detail + until);
}

/** Once a message has been leased without an earlier one of its key, that earlier one never comes again. */
function checkOrder(history: History, lane: readonly Delivery[], first: Delivery, second: Delivery): void {
  const [one, other] = [first.message, second.message];
  if (one === other || first.ahead.some(({ message }) => message === other)) return;
  // Clients cannot know when a delayed message joins its key, but it has joined first if it was delivered first.
  const is_timely = [one, other].every(({ sent, origin }) => !sent.is_delayed || origin !== null);
  const is_overtaken = is_timely
    ? history.addressOf(other).id < history.addressOf(one).id
    : lane.some(
        ({ message, lease, ahead }) =>
          message === other && lease < first.lease && !ahead.some((each) => each.message === one),
      );
  if (!is_overtaken) return;
  const by_ms = Math.max(first.received_ms, second.received_ms);
  if ([one, other].some((each) => history.isAffected(each, first.receive.group, by_ms, 'replay', 'redrive'))) return;
  // A new group gets a message that another group has redriven at its new place, if the original has left the history.
  const isRedrivenIn = (group: string): boolean => history.isAffected(other, group, by_ms, 'redrive');
  if (first.receive.group === EXTRA_GROUP && other.queue.groups.some(isRedrivenIn)) return;
  history.violate('key out of order', `${describe(first)} overtook ${describe(second)}`);
}

/** Once a lease has certainly ended, an action on it succeeds only as the repetition of the action that ended it. */
function checkStaleReceipts(history: History, delivery: Delivery, later: readonly Delivery[]): void {
  const { settlements, ahead, message } = delivery;
  const of_ahead = ahead.flatMap((each) => each.settlements).filter(givesBack);
  const endings = [...settlements.filter(({ action }) => action !== 'extend'), ...of_ahead];
  const ended_ms = Math.min(
    ...later.filter((each) => each.message === message).map(({ received_ms }) => received_ms),
    ...endings.filter(({ outcome }) => outcome === 'applied').map((each) => each.ended_ms),
  );
  for (const { action, began_ms, outcome } of settlements) {
    if (outcome !== 'applied' || began_ms < ended_ms) continue;
    // The master itself releases a lease whose confirmation is lost.
    if (action === 'release' && delivery.needed_confirmation) continue;
    if (endings.some((each) => each.action === action && each.began_ms < ended_ms)) continue;
    history.violate('stale receipt accepted', `the ${action} of ${describe(delivery)} succeeded`);
  }
}

/** Neither the attempt that the store reports nor the number of deliveries that count exceeds `max_attempts`. */
function checkAttempts(history: History, deliveries: readonly Delivery[]): void {
  let counted = 0;
  for (const delivery of deliveries) {
    const { message, receive, attempt, ahead, settlements } = delivery;
    const is_unconfirmed = delivery.needed_confirmation && !settlements.some(({ outcome }) => outcome === 'applied');
    if (ahead.length === 0 && !is_unconfirmed && !settlements.some(({ action }) => action === 'release')) counted += 1;
    const is_reset = history.isAffected(message, receive.group, NEVER, 'replay', 'redrive');
    if (Math.max(attempt, is_reset ? 0 : counted) <= message.queue.attempts_max) continue;
    history.violate('too many attempts', `${describe(delivery)} has attempt ${attempt}, and ${counted} have counted`);
  }
}

/**
 * The time until which a lease was certainly live. It ends at its deadline or when a worker settles it, and is
 * withdrawn when a message ahead of it fails or expires.
 */
export function liveUntil(history: History, delivery: Delivery): number {
  const fastest_rate = 1 + history.world.plan.faults.drift;
  const deadlineOf = ({ renewed_ms, lease_ms }: Delivery): number => renewed_ms + lease_ms / fastest_rate - ROUNDING_MS;
  const ends_ms = [deadlineOf(delivery)];
  for (const { action, began_ms } of delivery.settlements) if (action !== 'extend') ends_ms.push(began_ms);
  for (const each of delivery.ahead) {
    const deadline_ms = deadlineOf(each);
    const is_done = each.settlements.some(
      ({ action, outcome, ended_ms }) => action === 'ack' && outcome === 'applied' && ended_ms < deadline_ms,
    );
    if (!is_done) ends_ms.push(deadline_ms, ...each.settlements.filter(givesBack).map(({ began_ms }) => began_ms));
  }
  return Math.min(...ends_ms);
}

function givesBack({ action }: Settlement): boolean {
  return action === 'nack' || action === 'release';
}
