/** The program that reads the status of messages, and the rules that compare each status with the history. */

import { LEASE_EXPIRED } from '../../../src/ts/common/text/error_text.js';
import type { MessageDetails } from '../../../src/ts/protocol/messages.js';
import { hasReason } from '../../../src/ts/protocol/queues/errors.js';
import { ResultNote } from '../../../src/ts/protocol/queues/methods.js';
import type { Client } from './clients.js';
import { type Delivery, type History, NEVER, type Stored } from './history.js';
import { groupBy, liveUntil } from './lease_rules.js';

const READ_MEAN_MS = 40;
const WAIT_MS = 300;
const ERRORS_KEPT = 5;

/** The status of a message in one of the groups that are never deleted. It was true at some time of the request. */
interface Observation {
  readonly message: Stored;
  readonly group: string;
  readonly state: string;
  readonly attempts: number;
  readonly details: MessageDetails;
  readonly began_ms: number;
  readonly ended_ms: number;
  /** Whether the message is a dead letter in another group, and so can outlast its history. */
  readonly is_dead_elsewhere: boolean;
}

/** The result that every ack of a delivery has. A third of the deliveries have none. */
export function resultOf({ receipt, lease }: Delivery): Buffer | undefined {
  return lease % 3 === 0 ? undefined : Buffer.from(`result of ${receipt}`);
}

/** The error of a nack. It names the deliveries that fail with it. */
export function errorOf(deliveries: readonly Delivery[]): string {
  return deliveries.map(({ lease }) => `[${lease}]`).join('');
}

/** Collects statuses, and judges them at the end of a run. */
export class Statuses {
  /** What the last round of reads is waiting for, or null once it has finished. */
  unfinished: string | null = 'the final statuses have not been read';
  readonly #history: History;
  readonly #observations: Observation[] = [];

  constructor(history: History) {
    this.#history = history;
  }

  /** Reads the status of delivered messages, mostly of recent ones, and waits for the outcomes of some. */
  async observe(client: Client): Promise<void> {
    const { random } = client;
    const { deliveries } = this.#history;
    while (client.alive) {
      await client.sleep(random.wait(READ_MEAN_MS));
      if (deliveries.length === 0) continue;
      const { message } = random.pick(random.chance(0.6) ? deliveries.slice(-8) : deliveries);
      await this.#read(client, message, random.chance(0.2));
    }
  }

  /** Reads the status of every delivered message once, after the faults have ended. */
  async observeAll(client: Client): Promise<void> {
    for (const message of new Set(this.#history.deliveries.map((each) => each.message)))
      await this.#read(client, message, false);
    this.unfinished = null;
  }

  finish(): void {
    const by_group = groupBy(this.#history.deliveries, ({ message, receive }) => `${message.id} ${receive.group}`);
    for (const seen of this.#observations) {
      const deliveries = by_group.get(`${seen.message.id} ${seen.group}`) ?? [];
      const violate = (rule: string): void => {
        const { result, ...details } = seen.details;
        const status = JSON.stringify({
          ...seen,
          details,
          message: seen.message.sent.serial,
          result: `${Buffer.from(result)}`,
        });
        this.#history.violate(rule, `in ${seen.message.queue.name}, ${status}`);
      };
      if (!this.#explainsOutcome(seen, deliveries)) violate('false outcome');
      if (!this.#keepsAck(seen, deliveries)) violate('result lost or changed');
      if (!this.#hasTrueErrors(seen, deliveries)) violate('false errors');
      if (!this.#showsLease(seen, deliveries)) violate('live lease not shown');
    }
  }

  async #read(client: Client, message: Stored, waits: boolean): Promise<void> {
    const { queue, id } = message;
    const { status } = client.queues;
    // A wait may get an outcome that the master has kept since an earlier wait.
    const began_ms = waits ? 0 : this.#history.now_ms;
    const reading = waits
      ? status.awaitOutcome(queue.name, id, { group: 'a', wait_ms: WAIT_MS, ...client.options() })
      : status.find(queue.name, id, client.options());
    const found = await client.attempt(queue, null, reading.catch(missing));
    if (found === null) return;
    if (found === undefined) return this.#checkGone(message);
    this.#history.observe(queue, found);
    const is_dead_elsewhere = found.groups.some(({ state }) => state === 'dead');
    for (const { group, state, attempts, details } of found.groups) {
      if (details === undefined || !queue.groups.includes(group)) continue;
      this.#observations.push({
        message,
        group,
        state,
        attempts,
        details,
        began_ms,
        ended_ms: this.#history.now_ms,
        is_dead_elsewhere,
      });
      if (details.outcome !== '') client.world.sometimes(`a status has the outcome ${details.outcome}`);
      if (details.result_note === ResultNote.STORED)
        client.world.sometimes(`a ${waits ? 'wait' : 'status'} has a result`);
    }
    if (found.groups.some(({ state }) => state === 'delayed') && client.random.chance(0.2)) {
      const moving = status.reschedule(queue.name, id, { delay_ms: client.random.pick([0, 200]) }, client.options());
      if (await client.attempt(queue, null, moving, 'message_not_found'))
        client.world.sometimes('a retry is rescheduled');
    }
  }

  /** A message of the strict queue leaves it only after every group has acknowledged or dropped it. */
  #checkGone(message: Stored): void {
    const history = this.#history;
    if (message.queue.name !== 'strict') return;
    for (const group of message.queue.groups) {
      const deliveries = history.deliveries.filter((each) => each.message === message && each.receive.group === group);
      if (deliveries.some(({ settlements }) => settlements.some(({ action }) => action === 'ack'))) continue;
      if (history.isAffected(message, group, NEVER, 'drop')) continue;
      history.violate('status lost', `message ${message.sent.serial} is not found, but group ${group} still needs it`);
    }
  }

  /** Some client has asked for the outcome, or the settings allow it. */
  #explainsOutcome(seen: Observation, deliveries: readonly Delivery[]): boolean {
    const { message, group, attempts, details, ended_ms } = seen;
    const { queue } = message;
    const asked = (delivery: Delivery, action: string) =>
      delivery.settlements.filter((each) => each.action === action && each.began_ms <= ended_ms);
    switch (details.outcome) {
      case 'acknowledged':
        return deliveries.some(
          (delivery) => asked(delivery, 'ack').length > 0 && isAckOf(this.#history, seen, delivery),
        );
      case 'dead_lettered':
        return (
          attempts >= queue.attempts_min ||
          deliveries.some((delivery) => asked(delivery, 'nack').some(({ is_fatal }) => is_fatal))
        );
      case 'purged':
        return this.#history.isAffected(message, group, ended_ms, 'purge');
      case 'expired':
        return queue.settings.retention_ms !== 0;
      case 'unknown':
        return seen.is_dead_elsewhere || this.#wasRedriven(seen);
      default:
        return details.outcome === '' && details.result_note === ResultNote.NONE;
    }
  }

  /** After a confirmed ack, the status shows that ack until the message is replayed or leaves the history. */
  #keepsAck(seen: Observation, deliveries: readonly Delivery[]): boolean {
    const { message, group, details, began_ms, ended_ms } = seen;
    if (details.outcome === 'unknown' || this.#history.isAffected(message, group, ended_ms, 'replay')) return true;
    const acknowledged = deliveries.find((delivery) => isConfirmed(delivery, 'ack', began_ms));
    return (
      acknowledged === undefined || (details.outcome === 'acknowledged' && isAckOf(this.#history, seen, acknowledged))
    );
  }

  /** Every error is that of a nack of this attempt, and every confirmed nack is listed while there is room for it. */
  #hasTrueErrors(seen: Observation, deliveries: readonly Delivery[]): boolean {
    const { message, group, state, details, began_ms, ended_ms } = seen;
    const { errors, errors_omitted, outcome } = details;
    const isErrorOf = ({ reason, attempt }: (typeof errors)[number], delivery: Delivery): boolean =>
      reason.includes(errorOf([delivery])) && isAttemptOf(this.#history, attempt, delivery);
    const is_true = errors.every(
      (error) =>
        error.reason === LEASE_EXPIRED ||
        error.reason.includes('no space') ||
        deliveries.some((delivery) => isErrorOf(error, delivery)),
    );
    // A dead letter that has outlasted its history has only its last error, and its redrive has none.
    const may_lack_some =
      errors.length === ERRORS_KEPT ||
      errors_omitted ||
      state === 'dead' ||
      outcome === 'unknown' ||
      this.#history.isAffected(message, group, ended_ms, 'replay', 'redrive');
    const failed = may_lack_some ? [] : deliveries.filter((delivery) => isConfirmed(delivery, 'nack', began_ms));
    return is_true && failed.every((delivery) => errors.some((error) => isErrorOf(error, delivery)));
  }

  /** A message is in flight, with the right attempt, while its lease is certainly live. */
  #showsLease(
    { message, group, state, attempts, began_ms, ended_ms }: Observation,
    deliveries: readonly Delivery[],
  ): boolean {
    const history = this.#history;
    if (message.queue.settings.retention_ms !== 0) return true;
    if (history.isAffected(message, group, ended_ms, 'replay', 'purge', 'cancel')) return true;
    const live = deliveries.find((each) => each.received_ms < began_ms && ended_ms < liveUntil(history, each));
    return live === undefined || (state === 'in_flight' && isAttemptOf(history, attempts, live));
  }

  #wasRedriven({ message }: Observation): boolean {
    return this.#history.interventions.some(
      ({ kind, queue, ids }) => kind === 'redrive' && queue === message.queue && ids?.includes(message.id) !== false,
    );
  }
}

function missing(error: unknown): Promise<undefined> {
  return hasReason(error, 'message_not_found') ? Promise.resolve(undefined) : Promise.reject(error);
}

function isConfirmed({ settlements }: Delivery, action: string, by_ms = NEVER): boolean {
  return settlements.some((each) => each.action === action && each.outcome === 'applied' && each.ended_ms < by_ms);
}

function isAttemptOf(history: History, attempt: number, delivery: Delivery): boolean {
  return history.lowestAttempt(delivery) <= attempt && attempt <= delivery.attempt;
}

/** Whether a status has the result and the attempt of a delivery. A late ack of a withdrawn lease may not count. */
function isAckOf(history: History, { state, attempts, details }: Observation, delivery: Delivery): boolean {
  const result = resultOf(delivery);
  const notes: number[] = result === undefined ? [ResultNote.NONE] : [ResultNote.STORED, ResultNote.NO_SPACE];
  const has_result = details.result_note !== ResultNote.STORED || result?.equals(details.result) === true;
  const has_attempt =
    state === 'dead' ||
    isAttemptOf(history, attempts, delivery) ||
    (isAttemptOf(history, attempts + 1, delivery) && delivery.ahead.length > 0);
  return notes.includes(details.result_note) && has_result && has_attempt && attempts > 0;
}
