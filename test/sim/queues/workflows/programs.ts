/**
 * This folder runs trees of workflows, in the simulator (simulated.ts) and across restores (restores.ts). This file has
 * the senders, workers and operators of both, and rules.ts judges what they see.
 */

import { HISTORY_LOST } from '../../../../src/ts/common/text/error_text.js';
import { hasReason } from '../../../../src/ts/protocol/queues/errors.js';
import { strictOrderFromJson } from '../../../../src/ts/protocol/queues/strict_order.js';
import { isLostLetter } from '../../../../src/ts/store/queue/lost_history.js';
import type { Partition } from '../../../../src/ts/store/queue/partition.js';
import { removeDeadLetters } from '../../../../src/ts/store_client/queues/admin/dead_letter_removal.js';
import type { NewQueueSettings } from '../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import type { Random } from '../../../support/random.js';
import { unlessPassing } from '../clients.js';
import { replayWhatIsLeft } from '../cut_histories.js';
import { groupOfWait, listDelayed } from '../pages.js';
import { Attempt, LEASE_MS, type Process, repeatedly, type Workload } from './handler.js';
import { type Reporter, WorkflowRules } from './rules.js';
import { drawJob, FAILED, FLOWS, type Job, messageOf, PLACES, type Place, SCRATCH, SIGNAL, TASKS } from './trees.js';

const [RETRY_MS, DRAIN_PAUSE_MS_MAX] = [50, 1_000];
/** A run has each of these with this probability, so that the rules apply in full in the other runs. */
const [DISRUPTIONS, DISRUPTION_CHANCE] = [['purge', 'replay', 'delete', 'drop', 'cancel'] as const, 0.25];
const ROUTINE = ['abort', 'abort', 'redrive', 'redrive', 'reschedule'] as const;

/** The programs of one run. */
export class WorkflowPrograms implements Workload {
  readonly rules: WorkflowRules;
  readonly random: Random;
  is_draining = false;
  /** What the drain is waiting for, or null once it has finished. */
  unfinished: string | null = 'the drain of the workflows has not begun';
  readonly #settings: Readonly<Record<string, NewQueueSettings>>;
  readonly #operations: readonly (typeof ROUTINE | typeof DISRUPTIONS)[number][];
  /** The messages that have been stored or received, in that order. */
  readonly #recent: (Place & { readonly id: string })[] = [];
  readonly #reporter: Reporter;
  #last_value = 0;

  /** `storeOf` returns the id of the store for a queue. */
  constructor(random: Random, reporter: Reporter, storeOf?: (queue: string) => number) {
    this.random = random;
    this.#reporter = reporter;
    this.rules = new WorkflowRules(reporter);
    this.#operations = [...ROUTINE, ...DISRUPTIONS.filter(() => random.chance(DISRUPTION_CHANCE))];
    const draw = (queue: string): NewQueueSettings => ({
      groups: ['a'],
      partitions: random.integer(1, 2),
      history_ms: random.pick([0, 500, 10_000]),
      concurrency: random.pick([0, 0, 2]),
      lease_ms: LEASE_MS,
      max_attempts: 0,
      backoff_min_ms: 20,
      backoff_max_ms: 100,
      ...(storeOf && { stores: [storeOf(queue)] }),
    });
    const retention_ms = random.chance(DISRUPTION_CHANCE) ? 700 : 0;
    if (retention_ms > 0) this.rules.disruptions(TASKS).add('expired');
    this.#settings = {
      [FAILED]: { ...draw(FAILED), partitions: 1 },
      [FLOWS]: { ...draw(FLOWS), groups: ['a', 'b'], dead_letter_queue: FAILED },
      [TASKS]: {
        ...draw(TASKS),
        retention_ms,
        strict_order: strictOrderFromJson(retention_ms === 0 && random.chance(0.5)),
      },
      [SCRATCH]: { ...draw(SCRATCH), strict_order: strictOrderFromJson(random.chance(0.5)) },
    };
  }

  uniqueValue(): string {
    this.#last_value += 1;
    return String(this.#last_value);
  }

  /** With `strict_order`, a running workflow shares its key with no dead letter, unless a purge has freed that key. */
  checkOrder({ queue: { name }, groups }: Partition): void {
    if (!this.#settings[name]?.strict_order || this.rules.disruptions(name).has('purged')) return;
    for (const group of groups.values()) {
      const { dead, unsettled } = group;
      for (const { id, key_hash } of dead.from(0)) {
        if (key_hash === 0 || isLostLetter(group, id)) continue;
        this.#reporter.sometimes('a workflow with a strict key dies');
        if ([...unsettled.in_flight.values()].some(({ ref }) => ref.key_hash === key_hash))
          this.#reporter.violate('strict order broken', `a workflow of ${name} has passed the dead letter ${id}`);
      }
    }
  }

  /** Creates the queues that are missing. */
  async create(client: Process): Promise<void> {
    for (const name of Object.keys(this.#settings))
      while ((await tolerate(this.#createQueue(client, name))) === undefined) await client.sleep(RETRY_MS);
  }

  /** Passes each program to `launch`. A program runs while its process is alive. */
  start(launch: (role: string, program: (client: Process) => Promise<void>) => void): void {
    const repeat = (role: string, pause_mean_ms: number, step: (client: Process) => Promise<unknown>): void =>
      launch(
        `workflow ${role}`,
        repeatedly(this.random, pause_mean_ms, (client) => tolerate(step(client))),
      );
    repeat('sender', 700, (client) => this.#send(client));
    repeat('operator', 300, (client) => this.#operate(client));
    repeat('signaller', 150, async (client) => {
      if (this.#recent.length > 0) await this.#signal(client, this.random.pick(this.#recent.slice(-12)));
    });
    for (const place of PLACES) repeat('worker', 50, (client) => this.#work(client, place));
    repeat('worker', 100, (client) => this.#work(client, this.random.pick(PLACES)));
  }

  /** Runs all workflows to their ends. It sends the missing signals and ends sleeps, but never helps a join. */
  async drain(client: Process): Promise<void> {
    this.is_draining = true;
    await this.create(client);
    // A message that moves between two queues can escape one round of counts.
    for (let [empty_rounds, pause_ms] = [0, 0]; empty_rounds < 2 && client.alive; ) {
      const counts = await Promise.all(PLACES.map((place) => tolerate(this.#work(client, place))));
      if (counts.some(Boolean)) [empty_rounds, pause_ms] = [0, 0];
      else {
        empty_rounds = (await tolerate(this.#unblock(client))) ? empty_rounds + 1 : 0;
        pause_ms = Math.min(DRAIN_PAUSE_MS_MAX, 2 * pause_ms + RETRY_MS);
        await client.sleep(pause_ms);
      }
    }
    if (client.alive) this.unfinished = null;
  }

  /** Does what the remaining messages need from an operator. Resolves to true if there are none. */
  async #unblock(client: Process): Promise<boolean> {
    const { admin, status, waiting_sends } = client.queues;
    const was_deleted = this.rules.disruptions(SCRATCH).has('lost');
    if (was_deleted) await this.#createQueue(client, SCRATCH);
    // A message is in neither queue's counts while it is being returned, but a redrive waits for its arrival.
    await this.#redrive(client, FAILED);
    const left: string[] = [];
    for (const queue of Object.keys(this.#settings)) {
      // No redrive runs a message that was aborted after a restore.
      await removeDeadLetters(client.queues, queue, { action: 'drop', reason: HISTORY_LOST }, client.options());
      const stats = await admin.stats(queue);
      if (stats.waiting_sends > 0) left.push(`sends wait in ${queue}`);
      if (stats.waiting_sends > 0 && was_deleted) await waiting_sends.drop(queue, { all: true, target: SCRATCH });
      for (const { name: group, ready, in_flight, delayed, dead } of stats.groups) {
        if (ready + in_flight + dead > 0) left.push(`${queue} has ${JSON.stringify({ ready, in_flight, dead })}`);
        if (dead > 0) await this.#redrive(client, queue);
        if (delayed === 0) continue;
        const messages = await listDelayed(admin, queue, group);
        left.push(`${queue} waits for ${messages.map(({ id, details }) => `${details?.waiting_for} of ${id}`)}`);
        for (const { id, details } of messages) {
          const waiting_for = details?.waiting_for;
          if (waiting_for === 'signal') await this.#signal(client, { queue, id });
          // A wall clock that has jumped would prolong these.
          if (waiting_for === 'sleep' || waiting_for === 'delay')
            await status.reschedule(queue, id, { delay_ms: 0, ...groupOfWait(group, details) });
        }
      }
    }
    this.unfinished = `the workflows do not drain: ${left.join(', ')}`;
    return left.length === 0;
  }

  #createQueue(client: Process, name: string): Promise<unknown> {
    return client.queues.catalog.createQueue(name, this.#settings[name], client.options());
  }

  async #send(client: Process): Promise<void> {
    const place = this.random.pick(PLACES);
    const root = messageOf(drawJob(this.random, this.random.integer(1, 2)));
    for (const sent of await client.queues.send(place.queue, [root], client.options()))
      if (sent.error === undefined) this.#recent.push({ id: sent.id, ...place });
  }

  /** Resolves to the number of messages that it has received. */
  async #work(client: Process, place: Place): Promise<number> {
    const { random, rules, is_draining } = this;
    const options = { group: place.group, max: is_draining ? 10 : 4, per_key: random.integer(1, 2) };
    const check = rules.receiving(place);
    const messages = await client.queues.receive(place.queue, { ...options, ...client.options() });
    const attempts = messages.map((message) => {
      const job: Job = JSON.parse(String(Buffer.from(message.body)));
      client.trace(`gets the workflow ${message.id} in ${place.queue}/${place.group}: ${job.child?.name ?? 'a root'}`);
      check(message, job);
      this.#recent.push({ id: message.id, ...place });
      return tolerate(new Attempt(this, client, place, message).run(job));
    });
    return (await Promise.all(attempts)).length;
  }

  async #signal(client: Process, { queue, id }: { readonly queue: string; readonly id: string }): Promise<void> {
    const [message, value] = [this.rules.message(queue, id), this.uniqueValue()];
    message.sent_signals.add(value);
    const answer = await client.queues.workflows
      .signal(queue, id, { name: SIGNAL, value }, client.options())
      .catch((error: unknown) => {
        if (!hasReason(error, 'signal_conflict')) throw error;
        // No wait may read a value that was refused.
        if (!error.outcome_unknown) message.sent_signals.delete(value);
      });
    if (answer === undefined) return;
    const { duplicate: is_duplicate } = answer;
    client.trace(`has signalled ${value} to the workflow ${id}${is_duplicate ? ' as a duplicate' : ''}`);
    this.rules.signalled(message, value, is_duplicate);
  }

  async #redrive(client: Process, queue: string): Promise<number> {
    const { admin, catalog, status } = client.queues;
    if (queue === TASKS || queue === SCRATCH) return admin.redrive(queue, 'a', { all: true }, client.options());
    return status.returnDeadLetters(await catalog.getQueue(FLOWS, client.options()), ['a', 'b'], {}, client.options());
  }

  async #operate(client: Process): Promise<unknown> {
    const [{ random, rules }, { admin, catalog, status, waiting_sends }] = [this, client.queues];
    if (this.#recent.length === 0) return;
    if (rules.disruptions(SCRATCH).has('lost')) await this.#createQueue(client, SCRATCH);
    const [operation, { queue, group, id }] = [random.pick(this.#operations), random.pick(this.#recent.slice(-8))];
    const [{ events }, options] = [rules.message(queue, id), client.options()];
    client.trace(`begins to ${operation}, with the workflow ${id}`);
    switch (operation) {
      case 'abort':
        events.add('aborted');
        return status.abort(queue, id, random.pick([{}, { group }]), options);
      case 'reschedule':
        events.add('rescheduled');
        return status.reschedule(queue, id, { delay_ms: random.pick([0, 200]) }, options);
      case 'cancel':
        if (queue === FLOWS) return;
        events.add('purged');
        return admin.cancelMessage(queue, id, options);
      case 'redrive':
        return this.#redrive(client, queue);
      case 'purge':
        rules.disruptions(TASKS).add('purged');
        return random.chance(0.7)
          ? admin.purge(TASKS, 'a', options)
          : admin.purgeMatching(TASKS, 'a', { tenant: 'x' }, options);
      case 'replay':
        rules.disruptions(TASKS).add('replayed');
        return replayWhatIsLeft(0, (since_ms) => admin.replay(TASKS, 'a', since_ms, options));
      case 'drop':
        rules.disruptions(SCRATCH).add('lost');
        return waiting_sends.drop(queue, { all: true, target: SCRATCH }, options);
      case 'delete':
        rules.disruptions(SCRATCH).add('lost');
        return catalog.deleteQueue(SCRATCH, options);
    }
  }
}

/** Resolves to undefined after a failure that the faults or the operators explain. */
function tolerate<Result>(operation: Promise<Result>): Promise<Result | undefined> {
  const deleted = ['queue_not_found', 'queue_exists', 'queue_in_use', 'invalid_receipt'] as const;
  return unlessPassing(operation, 'lease_lost', 'message_not_found', 'message_finished', ...deleted);
}
