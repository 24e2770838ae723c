/**
 * The rules on aborts, dedup modes, retries per message and `concurrency`. They compare what the programs of controls.ts
 * have seen with the leases inside the replicas, because the reply with a lease may be lost.
 */
import { formatMessageId } from '../../../src/ts/protocol/queues/ids.js';
import type { Partition } from '../../../src/ts/store/queue/partition.js';
import type { MessageStatus } from '../../../src/ts/store_client/queues/inspecting/message_pages.js';
import type { Message, ReceivedMessage } from '../../../src/ts/store_client/queues/receiving/received_messages.js';
import { type History, NEVER } from './history.js';
import { groupBy } from './lease_rules.js';

/** The queue, its groups, and their `max_attempts`. */
export const [JOBS, GROUPS, MAX_ATTEMPTS] = ['jobs', ['a', 'b'], 2];
/** The only `dedup_id` whose messages may have a `max_delay_ms`. An overdue one runs despite a later send. */
export const BOUNDED_ID = 'replace 1';

/** What has happened to a message in one group. */
class Run {
  /** By lease number: when the first replica granted the lease. */
  readonly leases = new Map<number, number>();
  /** The receipts of the acks that have begun, and whether each has been confirmed. */
  readonly acks = new Map<string, boolean>();
  was_received = false;
  is_dead = false;
  /** Whether a replica has ever had it as a dead letter. */
  has_died = false;
  may_be_aborted = false;
  /** When an operator or a worker first learned each of these. */
  aborted_ms = NEVER;
  acknowledged_ms = NEVER;
  /** Whether an ack was refused although no later lease had been granted. */
  has_refused_ack = false;
}

/** A message that a client has seen. */
interface Job {
  readonly id: string;
  readonly dedup_id: string;
  /** It was stored before this time. */
  readonly seen_ms: number;
}

/** Collects the observations of the controlled queue, and judges them. */
export class ControlRules {
  readonly #history: History;
  readonly #concurrency: number;
  readonly #jobs = new Map<string, Job>();
  /** By message id and group. */
  readonly #runs = new Map<string, Run>();
  /** By group: the messages in flight in each partition. */
  readonly #in_flight = new Map<string, number[]>();
  readonly #last_instances = new Map<number, number>();
  /** By the receipt of an ack: the ids of the messages that it has sent. */
  readonly #sends = new Map<string, Set<string>>();
  /** When the queue was empty, before its replay. */
  #drained_ms = NEVER;

  constructor(history: History, concurrency: number) {
    this.#history = history;
    this.#concurrency = concurrency;
  }

  /** Call this after each command of a partition. */
  applied({ queue, index, groups }: Partition): void {
    if (queue.name !== JOBS) return;
    for (const { entry, unsettled, dead } of groups.values()) {
      for (const { id } of dead.from(0)) this.#run(formatMessageId(queue, { index, id }), entry.name).has_died = true;
      for (const { id, lease } of unsettled.in_flight.values()) {
        const { leases } = this.#run(formatMessageId(queue, { index, id }), entry.name);
        if (!leases.has(lease)) leases.set(lease, this.#history.now_ms);
      }
    }
  }

  /** Call this after each instance. The first replica to apply an instance shows what is in flight at this moment. */
  instanceApplied(paxos_group: number, instance: number, partitions: Iterable<Partition>): void {
    if (instance <= (this.#last_instances.get(paxos_group) ?? 0)) return;
    this.#last_instances.set(paxos_group, instance);
    for (const { queue, index, groups, shares } of partitions) {
      if (queue.name !== JOBS) continue;
      if (shares !== null) this.#history.world.sometimes('a share of concurrency moves');
      for (const { entry, unsettled } of groups.values()) {
        const counts = this.#in_flight.get(entry.name) ?? [0, 0];
        counts[index] = unsettled.taken_slots;
        this.#in_flight.set(entry.name, counts);
        const sum = counts.reduce((one, other) => one + other);
        if (sum > this.#concurrency)
          this.#history.violate('concurrency exceeded', `${entry.name} has ${counts} in flight`);
        if (sum === this.#concurrency) this.#history.world.sometimes('a group reaches its concurrency');
      }
    }
  }

  /** Records the answer to a send that began at this time. */
  stored(id: string, dedup_id: string, began_ms: number): void {
    if (this.#jobs.has(id) && dedup_id.startsWith('pending')) this.#history.world.sometimes('a pending id is taken');
    const isOver = ({ acknowledged_ms, aborted_ms }: Run): boolean => Math.min(acknowledged_ms, aborted_ms) < began_ms;
    if (GROUPS.every((group) => isOver(this.#run(id, group))))
      this.#history.violate('duplicate of a settled message', `a send got the id of job ${id}`);
    this.#see({ id, dedup_id });
  }

  received(group: string, message: ReceivedMessage & { readonly last_attempt?: boolean }): void {
    const { id, attempt, last_attempt } = message;
    this.#see(message);
    this.#run(id, group).was_received = true;
    if (attempt > maxAttemptsOf(message) || last_attempt !== (attempt === maxAttemptsOf(message)))
      this.#history.violate('own retries ignored', `job ${id} has attempt ${attempt}, last: ${last_attempt}`);
  }

  died(group: string, message: Message & { readonly attempts: number }): void {
    this.#see(message);
    this.#run(message.id, group).is_dead = true;
    if (message.attempts !== maxAttemptsOf(message))
      this.#history.violate('own retries ignored', `job ${message.id} died after ${message.attempts} attempts`);
  }

  aborting(id: string, groups: readonly string[]): void {
    for (const group of groups) this.#run(id, group).may_be_aborted = true;
  }

  /** Records the statuses with which an abort was answered. */
  aborted(id: string, statuses: readonly MessageStatus[]): void {
    const { world, now_ms } = this.#history;
    for (const { group, details } of statuses) {
      const run = this.#run(id, group);
      if (details && ['', 'dead_lettered'].includes(details.outcome) && !details.abort_requested)
        this.#history.violate('abort ignored', `job ${id} in ${group} continues`);
      if (details?.outcome === 'dead_lettered') continue;
      if (details?.outcome !== 'aborted' && details?.abort_requested !== true) continue;
      world.sometimes(`an abort reaches a ${details.abort_requested ? 'running' : 'waiting'} message`);
      run.aborted_ms = Math.min(run.aborted_ms, now_ms);
    }
  }

  /** Records the only settlement of a lease. Call the result if the ack applies or has lost its lease. */
  acknowledging(group: string, { id, receipt }: ReceivedMessage): (has_applied: boolean) => void {
    const run = this.#run(id, group);
    const lease = Number.parseInt(receipt.split('.')[5] ?? '', 36);
    run.acks.set(receipt, false);
    return (has_applied) => {
      const { world, now_ms } = this.#history;
      run.acks.set(receipt, has_applied);
      if (!has_applied) run.has_refused_ack ||= lease === Math.max(...run.leases.keys());
      else run.acknowledged_ms = Math.min(run.acknowledged_ms, now_ms);
      if (has_applied && run.aborted_ms < now_ms) world.sometimes('an aborted message is acknowledged');
    };
  }

  /** Records a message that the ack with this receipt has sent. */
  sent(receipt: string, id: string): void {
    this.#sends.set(receipt, (this.#sends.get(receipt) ?? new Set<string>()).add(id));
  }

  /** Records that the queue is empty, and that its dead letters and the sends of its acks have been reported. */
  drained(): void {
    this.#drained_ms = this.#history.now_ms;
  }

  finish(): void {
    const history = this.#history;
    for (const [name, run] of this.#runs) this.#checkRun(name, run);
    const jobs = [...this.#jobs.values()].sort((one, other) => history.addressOf(one).id - history.addressOf(other).id);
    for (const series of groupBy(jobs, ({ id, dedup_id }) => dedup_id || id).values()) {
      for (const [at, job] of series.entries()) {
        this.#checkSeries(job, Math.min(...series.slice(at + 1).map(({ seen_ms }) => seen_ms)));
      }
    }
  }

  #checkRun(name: string, run: Run): void {
    const history = this.#history;
    // An ack undoes the abort, so the replay may deliver its message.
    const until_ms = run.acks.size > 0 ? this.#drained_ms : NEVER;
    if ([...run.leases.values()].some((at_ms) => run.aborted_ms < at_ms && at_ms < until_ms))
      history.violate('aborted message started', `job ${name}`);
    if (this.#drained_ms === NEVER) return;
    if (run.is_dead && run.aborted_ms !== NEVER) history.violate('aborted message died', `job ${name}`);
    // An abort removes a dead letter before the final listing sees it.
    if (run.has_refused_ack && !run.has_died) history.violate('ack lost', `the last lease of job ${name} was refused`);
    for (const [receipt, is_confirmed] of run.acks) {
      const count = this.#sends.get(receipt)?.size ?? 0;
      if (count > 1 || count < Number(is_confirmed)) history.violate('ack lost', `job ${name} has sent ${count} times`);
    }
  }

  /** `followed_ms` is the time by which a later message with the same `dedup_id` was stored. */
  #checkSeries({ id, dedup_id }: Job, followed_ms: number): void {
    const history = this.#history;
    const runs = GROUPS.map((group) => this.#run(id, group));
    const leases_ms = runs.flatMap(({ leases }) => [...leases.values()]);
    const is_replaceable = dedup_id.startsWith('replace');
    if (is_replaceable && followed_ms !== NEVER && !leases_ms.some((at_ms) => at_ms <= followed_ms)) {
      history.world.sometimes('a message is replaced');
      if (leases_ms.length > 0 && dedup_id !== BOUNDED_ID) history.violate('replaced message started', `job ${id}`);
      return;
    }
    if (!is_replaceable && leases_ms.some((at_ms) => followed_ms < at_ms && at_ms < this.#drained_ms))
      history.violate('pending id stored twice', `job ${id} was not settled`);
    if (this.#drained_ms === NEVER || runs.every((run) => run.was_received || run.is_dead || run.may_be_aborted))
      return;
    history.violate(is_replaceable ? 'update never ran' : 'job never ran', `job ${id} with the dedup_id "${dedup_id}"`);
  }

  #see({ id, dedup_id }: Pick<Message, 'id' | 'dedup_id'>): void {
    if (!this.#jobs.has(id)) this.#jobs.set(id, { id, dedup_id, seen_ms: this.#history.now_ms });
  }

  #run(id: string, group: string): Run {
    const run = this.#runs.get(`${id} in ${group}`) ?? new Run();
    this.#runs.set(`${id} in ${group}`, run);
    return run;
  }
}

function maxAttemptsOf({ body }: Message): number {
  return Number(String(Buffer.from(body)));
}
