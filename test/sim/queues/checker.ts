/**
 * Judges the history of a run. This file has the rules on which messages a queue holds, and lease_rules.ts has those on
 * their deliveries. A rule fails only if no timing of the unanswered and duplicated requests explains the history.
 */
import type { Survivor } from './drain.js';
import { checkFollowUps } from './follow_ups.js';
import { type Delivery, describe, type History, instanceOfEntry, NEVER, type Stored, scopedKey } from './history.js';
import { checkKeys } from './key_rules.js';
import { checkLeases, groupBy, isAcknowledged } from './lease_rules.js';
import { EXTRA_GROUP } from './queues.js';

/** Describes the first violation of each rule. `survivors` is null if the queues could not be drained. */
export function brokenRules(history: History, survivors: readonly Survivor[] | null): string[] {
  const by_message = groupBy(history.deliveries, ({ message }) => message.id);
  checkStoredOnce(history);
  checkSendOrder(history);
  checkLeases(history);
  checkKeys(history);
  checkDeadLetters(history, by_message);
  checkFollowUps(history, survivors !== null);
  if (survivors !== null) {
    checkCatalog(history, survivors);
    for (const survivor of survivors) checkNothingLost(history, survivor, by_message);
  }
  return Array.from(history.violations, ([rule, detail]) => `${rule}: ${detail}`);
}

/** A message has one id in its queue, however often it was sent or forwarded, and none if its send was refused. */
function checkStoredOnce(history: History): void {
  const seen = new Map<string, Stored>();
  for (const message of history.stored.values()) {
    const { id, instance, sent, origin } = message;
    // A send to the temporary queue may be refused by one queue of that name after another has stored it.
    if (sent.is_refused && !sent.is_resent && sent.queue.name !== 'temporary') {
      history.violate('refused message stored', `message ${sent.serial} has the id ${id}`);
    }
    if (origin !== null) {
      const source = history.stored.get(origin.id);
      // A message dies twice if it is redriven while it is being forwarded, or if its group is created again.
      if (origin.group === EXTRA_GROUP) continue;
      if (source !== undefined && history.isAffected(source, origin.group, NEVER, 'redrive')) continue;
    }
    const key = `${instance} ${sent.serial} ${origin?.id} ${origin?.group}`;
    const other = seen.get(key);
    seen.set(key, message);
    if (other === undefined) continue;
    const cause = origin !== null ? 'dead letter' : sent.is_resent ? 'dedup_id' : 'retried send';
    history.violate(`${cause} stored twice`, `message ${sent.serial} has the ids ${other.id} and ${id}`);
  }
}

/** The messages of a key are in one partition, where their numbers follow the order of the sends. */
function checkSendOrder(history: History): void {
  const keyed = [...history.stored.values()].filter(({ sent }) => sent.content.key !== '');
  for (const messages of groupBy(keyed, ({ instance, sent }) => `${instance} ${scopedKey(sent.content)}`).values()) {
    const addressed = messages.map((message) => ({ message, address: history.addressOf(message) }));
    for (const { message: one, address } of addressed) {
      for (const { message: other, address: other_address } of addressed) {
        const is_batch = one.origin === null && other.origin === null && one.sent.batch === other.sent.batch;
        const follows_in_batch = is_batch && one.sent.serial < other.sent.serial && !other.sent.is_resent;
        const follows = follows_in_batch || one.acknowledged_ms < other.sent.began_ms;
        if (address.index === other_address.index && (!follows || address.id < other_address.id)) continue;
        const detail = `message ${one.sent.serial} has the id ${one.id}, and message ${other.sent.serial} has ${other.id}`;
        history.violate('key out of order', detail);
      }
    }
  }
}

/** A message dies only after its last attempt or at its worker's request, and never after an ack. */
function checkDeadLetters(history: History, by_message: ReadonlyMap<string, readonly Delivery[]>): void {
  const forwarded = [...history.stored.values()].flatMap(({ origin }) => {
    const message = origin === null ? undefined : history.stored.get(origin.id);
    return origin === null || message === undefined ? [] : [{ message, group: origin.group, attempts: NEVER }];
  });
  for (const { message, group, attempts } of [...history.dead_letters, ...forwarded]) {
    const deliveries = by_message.get(message.id)?.filter(({ receive }) => receive.group === group) ?? [];
    const is_rejected = deliveries.some(({ settlements }) => settlements.some(({ is_fatal }) => is_fatal));
    if (attempts < message.queue.attempts_min && !is_rejected) {
      history.violate(
        'early dead letter',
        `message ${message.sent.serial} died in ${group} after ${attempts} attempts`,
      );
    }
    const acknowledged = deliveries.find(isAcknowledged);
    if (acknowledged === undefined || group === EXTRA_GROUP) continue;
    if (history.isAffected(message, group, NEVER, 'replay', 'redrive')) continue;
    history.violate('acknowledged message returned', `${describe(acknowledged)} is also a dead letter`);
  }
}

/** A queue or group that was created exists at the end, unless an administrator has deleted it. */
function checkCatalog(history: History, survivors: readonly Survivor[]): void {
  for (const { entry } of history.entries) {
    const last = survivors.find((each) => each.entry.queue_uid === entry.queue_uid)?.entry;
    for (const { name, group_id } of entry.groups) {
      if (last?.groups.some((each) => each.group_id === group_id) === true) continue;
      const is_deleted = history.interventions.some(
        ({ kind, queue, group }) => kind === 'delete' && queue.name === entry.name && (group ?? name) === name,
      );
      if (!is_deleted) history.violate('lost group', `${entry.name}/${name} was created, but does not exist`);
    }
  }
}

/** Every message that a client has seen ends, in every group that it entered, with an ack or as a dead letter. */
function checkNothingLost(
  history: History,
  { queue, entry, dead_letters }: Survivor,
  by_message: ReadonlyMap<string, readonly Delivery[]>,
): void {
  if (queue.settings.retention_ms !== 0) return;
  const all = [...history.stored.values()];
  const forwarded = new Set(all.map(({ origin }) => `${origin?.id} ${origin?.group}`));
  const instance = instanceOfEntry(entry);
  const messages = all.filter((message) => message.instance === instance);
  for (const { name, group_id } of entry.groups) {
    const created = history.entries.find(
      (each) => each.entry.queue_uid === entry.queue_uid && each.entry.groups.some((one) => one.group_id === group_id),
    );
    const since_ms = name === EXTRA_GROUP ? (created?.at_ms ?? NEVER) : 0;
    for (const message of messages) {
      const deliveries = by_message.get(message.id)?.filter((each) => each.group_id === group_id) ?? [];
      if (message.sent.began_ms < since_ms && deliveries.length === 0) continue;
      const last = deliveries.toSorted((one, other) => one.lease - other.lease).at(-1);
      if (last !== undefined && mayBeAcknowledged(last)) continue;
      if (dead_letters.some((letter) => letter.message === message && letter.group === name)) continue;
      if (forwarded.has(`${message.id} ${name}`)) continue;
      if (history.isAffected(message, name, NEVER, 'purge', 'cancel', 'drop')) continue;
      const detail = `message ${message.sent.serial} in ${queue.name}/${name} is gone after ${deliveries.length} deliveries`;
      history.violate('lost message', detail);
    }
  }
}

/**
 * An ack is refused while an earlier message of its key waits for a retry, so a late copy of a refused ack can succeed
 * if that message was ahead of it in the same reply.
 */
function mayBeAcknowledged({ settlements, ahead }: Delivery): boolean {
  return settlements.some(({ action, outcome }) => action === 'ack' && (outcome !== 'lost' || ahead.length > 0));
}
