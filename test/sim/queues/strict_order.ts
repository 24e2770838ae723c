/**
 * The rule of `strict_order`: no message starts while an earlier one of its key is neither acknowledged nor removed on
 * purpose. By default, that one may also be refused, or be ahead in the same reply. The rule judges what the clients have
 * seen. The replicas only tell it which values the setting had.
 */
import type { QueueSettings } from '../../../src/ts/protocol/messages.js';
import { StrictOrder } from '../../../src/ts/protocol/queues/strict_order.js';
import type { Partition } from '../../../src/ts/store/queue/partition.js';
import {
  type Delivery,
  describe,
  type History,
  instanceOfEntry,
  type Settlement,
  type Stored,
  scopedKey,
} from './history.js';
import { groupBy } from './lease_rules.js';
import { EXTRA_GROUP } from './queues.js';

/** Whether the manual lets any dead letter block its key under these settings. */
export function mayBlock({ strict_order, dead_letter_queue, retention_ms }: QueueSettings): boolean {
  const is_default = strict_order === StrictOrder.UNLESS_REFUSED;
  return strict_order === StrictOrder.ALWAYS || (is_default && !dead_letter_queue && !retention_ms);
}

/** Checks the deliveries of the groups in which dead letters block keys. */
export class StrictOrderRule {
  readonly #history: History;
  /** By partition and group, and then by the last lease number: the next message id while the setting was off. */
  readonly #while_off = new Map<string, Map<number, number>>();
  /** The partitions and groups that have had the default. */
  readonly #had_default = new Set<string>();

  constructor(history: History) {
    this.#history = history;
  }

  /** Call this after each command of a partition, on any replica. */
  applied({ queue, index, groups, end_position }: Partition): void {
    for (const [group_id, { settings, leases, blocked_keys, dead }] of groups) {
      if (blocked_keys > dead.count) this.#history.violate('key blocked without a dead letter', `in ${queue.name}`);
      const place = `${instanceOfEntry(queue)} ${index} ${group_id}`;
      if (settings.strict_order === StrictOrder.UNLESS_REFUSED) this.#had_default.add(place);
      if (mayBlock(settings)) continue;
      const ends = this.#while_off.get(place) ?? new Map<number, number>();
      this.#while_off.set(place, ends.set(leases.last, Math.max(ends.get(leases.last) ?? 0, end_position)));
    }
  }

  /** Records the violations in the history. */
  finish(): void {
    const { stored, deliveries } = this.#history;
    const keyOf = ({ instance, sent }: Stored): string => `${instance} ${scopedKey(sent.content)}`;
    const keyed = [...stored.values()].filter(({ sent }) => sent.content.key);
    const by_key = groupBy(keyed, keyOf);
    const in_order = deliveries.toSorted((one, other) => one.lease - other.lease);
    const by_message = groupBy(in_order, ({ message, group_id }) => `${message.id} ${group_id}`);
    for (const delivery of deliveries) {
      const first_id = this.#firstCoveredId(delivery);
      for (const other of by_key.get(keyOf(delivery.message)) ?? []) {
        if (other === delivery.message || this.#history.addressOf(other).id < first_id) continue;
        const last = by_message
          .get(`${other.id} ${delivery.group_id}`)
          ?.findLast(({ lease }) => lease < delivery.lease);
        if (this.#follows(delivery, other, last)) this.#checkFinished(delivery, other, last);
      }
    }
  }

  /** The setting has been on from the send of the message with this number until the delivery. */
  #firstCoveredId(delivery: Delivery): number {
    const ends = this.#while_off.get(this.#placeOf(delivery));
    return Math.max(0, ...[...(ends ?? [])].map(([last_lease, end]) => (last_lease < delivery.lease ? end : 0)));
  }

  #placeOf({ message, group_id }: Delivery): string {
    return `${message.instance} ${this.#history.addressOf(message).index} ${group_id}`;
  }

  /** Whether a delivery certainly belongs after another message, whose latest delivery until then was `last`. */
  #follows({ message, receive, received_ms }: Delivery, other: Stored, last: Delivery | undefined): boolean {
    const history = this.#history;
    if (last?.ahead.some((each) => each.message === message)) return false;
    if (last !== undefined && !history.isAffected(other, receive.group, received_ms, 'replay')) return true;
    // Clients know neither when a delayed message joins its key, nor which messages a new group gets.
    if (receive.group === EXTRA_GROUP || message.sent.is_delayed || other.sent.is_delayed) return false;
    return history.addressOf(other).id < history.addressOf(message).id;
  }

  #checkFinished(delivery: Delivery, earlier: Stored, last: Delivery | undefined): void {
    const history = this.#history;
    const { receive, received_ms } = delivery;
    if (last !== undefined && this.#had_default.has(this.#placeOf(delivery))) {
      if (delivery.ahead.includes(last)) return;
      const isRefusal = ({ is_refusal, outcome, began_ms }: Settlement): boolean =>
        is_refusal === true && outcome !== 'lost' && began_ms <= received_ms;
      if (last.settlements.some(isRefusal)) {
        history.world.sometimes('a key continues after a refusal');
        return;
      }
    }
    const is_acknowledged = last?.settlements.some(
      ({ action, outcome, began_ms }) => action === 'ack' && outcome !== 'lost' && began_ms <= received_ms,
    );
    if (!is_acknowledged && !history.isAffected(earlier, receive.group, received_ms, 'drop', 'cancel', 'purge'))
      history.violate(
        'strict order broken',
        `${describe(delivery)} started before message ${earlier.sent.serial} ended`,
      );
    if (history.dead_letters.some(({ message, group }) => message === earlier && group === receive.group))
      history.world.sometimes(`a strict key resumes after its dead letter is ${is_acknowledged ? 'run' : 'removed'}`);
  }
}
