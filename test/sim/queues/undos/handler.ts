/** The handler of the simulated orders. It sometimes ignores an abort, because the store must keep the invariant alone. */
import { hash } from 'node:crypto';
import {
  type ChildOutcome,
  decode,
  type JournalEntry,
  type StepResponse,
} from '../../../../src/ts/protocol/messages.js';
import { EntryKind } from '../../../../src/ts/protocol/queues/workflows.js';
import type { ReceivedMessage } from '../../../../src/ts/store_client/queues/receiving/received_messages.js';
import type { JournalWrite } from '../../../../src/ts/store_client/queues/workflows/workflow_client.js';
import { leaseOf, type Surroundings } from '../conversations/handler.js';
import { LEASE_MS, type Process } from '../workflows/handler.js';
import type { Ledger, Order } from './ledger.js';
import { type Job, type Step, SUPPLIES } from './orders.js';

const FAILURE_CHANCE = 0.08;
const REFUSAL_CHANCE = 0.12;
const HEEDLESS_CHANCE = 0.15;
const SLEEP_MS = 150;
/** The store lists all open undos at once, so a handler asks twice. */
const UNDO_REQUESTS_MAX = 4;

/** What the programs know of a message. */
export interface Known {
  readonly id: string;
  readonly queue: string;
  readonly order: Order;
  /** The number of its latest lease that a worker has got. */
  lease: number;
  /** Whether its journal has the failure of a child, which only a redrive from a step removes. */
  is_stuck: boolean;
}

/** One attempt at an order. */
export class Attempt {
  readonly #world: Surroundings & { readonly ledger: Ledger };
  readonly #client: Process;
  readonly #known: Known;
  readonly #message: ReceivedMessage;
  readonly #start: JournalEntry | undefined;
  readonly #write: JournalWrite;
  readonly #entries: Map<string, JournalEntry>;
  readonly #is_heedless: boolean;
  /** A step whose record travels with the next start record. */
  #unrecorded: string | undefined;
  #must_undo: boolean;

  constructor(
    world: Surroundings & { readonly ledger: Ledger },
    client: Process,
    known: Known,
    message: ReceivedMessage,
  ) {
    this.#world = world;
    this.#client = client;
    this.#known = known;
    this.#message = message;
    this.#start = message.steps.find(({ kind }) => kind === EntryKind.start);
    this.#write = { receipt: message.receipt, generation: this.#start?.generation ?? 0 };
    this.#entries = new Map(message.steps.map((entry) => [entry.name, entry]));
    this.#is_heedless = this.#happens(HEEDLESS_CHANCE);
    this.#must_undo = this.#start?.undoing === true || this.#start?.abort_requested === true;
  }

  /** Runs until the lease ends. Rejects with the error of a request. */
  async run(): Promise<void> {
    const { order } = this.#known;
    if (this.#start?.undoing && this.#happens(HEEDLESS_CHANCE)) return this.#acknowledge();
    for (const step of order.steps) {
      if (this.#must_undo && !this.#is_heedless) return this.#undo();
      if (!(await this.#take(step))) return;
    }
    await this.#record();
    if (await this.#fails()) return;
    order.may_be_acknowledged = true;
    await this.#acknowledge();
  }

  async #acknowledge(): Promise<void> {
    const { queue, order } = this.#known;
    if (this.#must_undo) this.#world.reporter.sometimes('a handler returns although it must undo');
    this.#trace('acknowledges');
    const options = { results: [Buffer.from(order.work)], ...this.#client.options() };
    await this.#client.queues.leases.ack(queue, [this.#message.receipt], options);
  }

  /** Resolves to true if the handler continues after the step. */
  async #take(step: Step): Promise<boolean> {
    const entry = this.#entries.get(step.name);
    if (entry === undefined) {
      if (await this.#fails()) return false;
      if (step.declares === undefined) await this.#record();
      else if (!(await this.#begin(step))) return false;
    }
    if (step.kind === 'run') return entry !== undefined || this.#act(step);
    if (step.kind === 'sleep') return entry !== undefined || this.#wait({ name: step.name, timeout_ms: SLEEP_MS });
    return this.#invoke(step);
  }

  async #begin(step: Step): Promise<boolean> {
    const { ledger, reporter } = this.#world;
    const { queue, order } = this.#known;
    const key = this.#keyOf(step);
    const begin = { name: step.name, ...(step.declares === 'undo' ? { action_key: key } : { final: true }) };
    const asked_ms = reporter.now_ms();
    const request = { name: this.#unrecorded ?? '', begin, ...this.#write };
    this.#unrecorded = undefined;
    const reply = this.#note(await this.#client.queues.workflows.record(queue, request, this.#client.options()));
    this.#trace(`${reply.begun ? 'has begun' : 'may not begin'} ${key}`);
    if (reply.begun) ledger.begun(order, step, key, asked_ms);
    else if (this.#start?.has_undos || step !== order.steps[0]) await this.#undo();
    else await this.#client.queues.leases.release(queue, [this.#message.receipt], this.#client.options());
    return reply.begun;
  }

  async #act(step: Step): Promise<boolean> {
    const { ledger, random } = this.#world;
    const { order } = this.#known;
    const key = this.#keyOf(step);
    // A provider that has made a final effect gives the same answer again.
    const may_refuse = step.declares !== 'final' || !order.effects.has(key);
    if (await this.#fails()) return false;
    if (may_refuse && this.#happens(REFUSAL_CHANCE)) {
      if (step.declares === 'final') await this.#report({ name: step.name, after: 'refused' });
      await this.#undo(`"${step.name}" is refused`);
      return false;
    }
    // No queue can stop the request of a worker that has lost its lease, so the provider does.
    if (this.#known.lease !== leaseOf(this.#message)) return false;
    if (step.declares !== undefined) ledger.act(order, step, key);
    this.#trace(`has run ${key}`);
    if (await this.#fails()) return false;
    this.#unrecorded = step.name;
    if (random.chance(0.5)) await this.#record();
    return true;
  }

  async #invoke(step: Step): Promise<boolean> {
    const { name, seed } = step;
    const { queue, order } = this.#known;
    if (!this.#entries.has(name)) {
      // The store takes a new child of a workflow that is undoing for a mistake.
      if (this.#start?.undoing) return this.#undo().then(() => false);
      const { height }: Job = JSON.parse(String(Buffer.from(this.#message.body)));
      const job: Job = { seed, height: height - 1, parent: { work: order.work, step: name, key: this.#keyOf(step) } };
      const child = { queue: SUPPLIES, messages: [{ body: Buffer.from(JSON.stringify(job)) }], invoke: true };
      const request = { name, shares_details: true, on_dead_child: 'wait_unless_refused', ...child } as const;
      this.#note(
        await this.#client.queues.workflows.spawn(queue, { ...request, ...this.#write }, this.#client.options()),
      );
    }
    if (this.#outcomeOf(name) === undefined && !(await this.#wait({ pending: [{ name }] }))) return false;
    const { outcome, refused } = this.#outcomeOf(name) ?? {};
    if (outcome === 'acknowledged') return true;
    this.#known.is_stuck = true;
    if (outcome === 'dead_lettered' && !refused) await this.#giveUp();
    else await this.#undo(`the child of "${name}" is ${outcome}`);
    return false;
  }

  /** Resolves to true if the wait is over. */
  async #wait(wait: { name: string; timeout_ms: number } | { pending: { name: string }[] }): Promise<boolean> {
    const { queues } = this.#client;
    const reply = await queues.workflows.suspend(
      this.#known.queue,
      { ...wait, ...this.#write },
      this.#client.options(),
    );
    this.#note(reply);
    if (!reply.suspended && this.#must_undo) await this.#undo();
    return !reply.suspended && !this.#must_undo;
  }

  /** Runs the undos that the store lists, until it ends the lease or asks for a dead letter. */
  async #undo(reason?: string): Promise<void> {
    const { ledger, reporter } = this.#world;
    const { queue, order } = this.#known;
    const client = this.#client;
    await this.#record();
    for (let left = UNDO_REQUESTS_MAX; left > 0; left -= 1) {
      const reply = await client.queues.workflows.undo(queue, { reason, ...this.#write }, client.options());
      this.#trace(`asks for its undos (${reason}): ${JSON.stringify(reply)}`);
      if (reply.suspended) return;
      if (reply.dead_reason) {
        reporter.sometimes(left === UNDO_REQUESTS_MAX ? 'a refusal undoes nothing' : 'a refusal ends after its undos');
        await client.queues.leases.nack(queue, [this.#message.receipt], { dead: true, ...client.options() });
        return;
      }
      for (const { name, action_key } of reply.undos) {
        if (await this.#fails()) return;
        if (this.#outcomeOf(name)?.result.length) reporter.sometimes('an undo gets the result of a child');
        ledger.undo(order, name, action_key);
        this.#trace(`has undone ${action_key}`);
        if (await this.#fails()) return;
        await client.queues.workflows.record(
          queue,
          { name: `phxqueue:undo:${name}`, ...this.#write },
          client.options(),
        );
      }
    }
    reporter.violate('no convergence', `the undos of ${order.work} do not end`);
  }

  /** Sends the record that has waited for a start record. */
  async #record(): Promise<void> {
    const name = this.#unrecorded;
    this.#unrecorded = undefined;
    if (name === undefined) return;
    const { queues } = this.#client;
    this.#note(await queues.workflows.record(this.#known.queue, { name, ...this.#write }, this.#client.options()));
  }

  /** Makes a dead letter that stands for used-up attempts. */
  async #giveUp(): Promise<void> {
    const options = { dead: true, ...this.#client.options() };
    await this.#report({ after: 'end', exhausted: true });
    await this.#client.queues.leases.nack(this.#known.queue, [this.#message.receipt], options);
  }

  async #report(failure: { name?: string; after: 'end' | 'refused'; exhausted?: boolean }): Promise<void> {
    await this.#client.queues.workflows.fail(this.#known.queue, { ...failure, ...this.#write }, this.#client.options());
  }

  /** Sometimes ends the attempt, or stalls it beyond its lease. Resolves to true if it has ended. */
  async #fails(): Promise<boolean> {
    if (!this.#happens(FAILURE_CHANCE)) return false;
    const { random } = this.#world;
    const client = this.#client;
    const fate = random.pick(['stall', 'crash', 'retry', 'give up', 'give up']);
    this.#trace(`fails: ${fate}`);
    if (fate === 'stall') await client.sleep(LEASE_MS * random.between(0.5, 1.5));
    else if (fate === 'retry')
      await client.queues.leases.nack(this.#known.queue, [this.#message.receipt], client.options());
    else if (fate === 'give up') await this.#giveUp();
    return fate !== 'stall';
  }

  #happens(chance: number): boolean {
    return !this.#world.is_draining && this.#world.random.chance(chance);
  }

  #note(reply: StepResponse): StepResponse {
    this.#must_undo ||= reply.abort_requested;
    for (const entry of reply.steps) this.#entries.set(entry.name, entry);
    return reply;
  }

  #outcomeOf(name: string): ChildOutcome | undefined {
    const entry = this.#entries.get(name);
    return entry?.kind === EntryKind.invoke ? decode('ChildOutcome', entry.outcome) : undefined;
  }

  /** Like the key of a client, it has the identity of the work, and the name and the revision of the step. */
  #keyOf({ name }: Step): string {
    const digest = hash('sha256', name);
    const { count = 0 } = this.#start?.repeats.find(({ name_hash }) => digest.startsWith(name_hash)) ?? {};
    return `"${name}" of ${this.#known.order.work}, revision ${count}`;
  }

  #trace(line: string): void {
    this.#client.trace(`with the order ${this.#known.id} ${line}`);
  }
}
