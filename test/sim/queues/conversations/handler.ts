/** The handler of the simulated conversations. It uses each command of workflows that feature level 5 has added. */
import { decode, type JournalEntry, type StepResponse } from '../../../../src/ts/protocol/messages.js';
import { EntryKind, entryValue } from '../../../../src/ts/protocol/queues/workflows.js';
import type { ReceivedMessage } from '../../../../src/ts/store_client/queues/receiving/received_messages.js';
import type { JournalWrite, StepFailure } from '../../../../src/ts/store_client/queues/workflows/workflow_client.js';
import { Random } from '../../../support/random.js';
import type { Process } from '../workflows/handler.js';
import type { Reporter } from '../workflows/rules.js';
import type { Conversation, Read } from './rules.js';

/** The queue of the conversations, and that of their children and of the messages that their runs send. */
export const [CHATS, ERRANDS] = ['chats', 'errands'];
/** The names of the signals. A conversation ends once it has read `END`. */
export const [SAID, ONCE, END] = ['said', 'once', 'end'];
/** The names of the waits, from which operators redrive. */
export const WAITS = ['read 0', 'read 1', 'read 2'];
/** The name of the step with its own attempts beside a wait. It has a nested step, and operators redrive from it too. */
export const chargeAt = (wait: string): string => `charge at ${wait}`;
const ERROR = JSON.stringify({ name: 'Error', message: 'refused', last_attempt: false });
const FAILURE_CHANCE = 0.12;

/** The value with which a run continues as new. */
interface Carried {
  readonly turn: number;
  readonly transcript: Read[];
}

/** The calls that a run awaits together. */
interface Round {
  readonly wait: string;
  readonly timeout_ms: number | undefined;
  /** A step with its own attempts, and an invoke. */
  readonly retried: string | undefined;
  readonly invoked: string | undefined;
}

/** What the handlers of a simulation share. */
export interface Surroundings {
  readonly random: Random;
  readonly reporter: Reporter;
  /** While this is set, no handler fails on purpose. */
  readonly is_draining: boolean;
}

/** The number of a lease. Later leases of a message have higher ones. */
export function leaseOf({ receipt }: ReceivedMessage): number {
  return Number.parseInt(receipt.split('.').at(-1) ?? '', 36);
}

/** One attempt at a conversation. */
export class Turn {
  readonly #world: Surroundings;
  readonly #client: Process;
  readonly #conversation: Conversation;
  readonly #group: string;
  readonly #message: ReceivedMessage;
  readonly #write: JournalWrite & { readonly generation: number };
  readonly #carried: Carried;
  /** The values of the finished entries. That of a failure is empty. */
  readonly #values = new Map<string, string>();
  #is_aborted: boolean;

  constructor(
    world: Surroundings,
    client: Process,
    conversation: Conversation,
    group: string,
    message: ReceivedMessage,
  ) {
    this.#world = world;
    this.#client = client;
    this.#conversation = conversation;
    this.#group = group;
    this.#message = message;
    const start = message.steps.find(({ kind }) => kind === EntryKind.start);
    this.#write = { receipt: message.receipt, generation: start?.generation ?? 0, on_abort: 'throw' };
    this.#carried = JSON.parse((start && entryValue(start)) || '{"turn":0,"transcript":[]}');
    this.#is_aborted = start?.abort_requested === true;
    const finished = message.steps.filter(({ kind }) => kind <= EntryKind.failure);
    for (const [index, entry] of finished.entries()) this.#learn({ ...entry, rank: index + 1 });
  }

  /** Runs until the conversation ends, waits, continues as new or fails. Rejects with the error of a request. */
  async run(): Promise<void> {
    const { turn, transcript } = this.#carried;
    const [{ queues }, { id, receipt }] = [this.#client, this.#message];
    for (const round of roundsOf(Number(Buffer.from(this.#message.body)) + turn)) {
      if (!(await this.#finish(round))) return;
      const text = this.#values.get(round.wait);
      if (!text) continue;
      const by_name = round.wait === ONCE;
      const value: string = by_name ? JSON.parse(text) : JSON.parse(text).value;
      transcript.push({ value, by_name });
      this.#client.trace(`reads ${value} at "${round.wait}" of turn ${turn} in ${id}/${this.#group}`);
      this.#conversation.read(this.#group, transcript);
      if (!value.startsWith(END)) continue;
      this.#conversation.ended.add(this.#group);
      await queues.leases.ack(CHATS, [receipt], this.#client.options());
      return;
    }
    if (await this.#fails()) return;
    const sends = [{ queue: ERRANDS, message: { body: Buffer.from(this.#errand('the end')) } }];
    const value = JSON.stringify({ turn: turn + 1, transcript });
    await queues.workflows.continueAsNew(CHATS, { value, sends, ...this.#write }, this.#client.options());
    this.#world.reporter.sometimes('a workflow continues as new');
  }

  /** Resolves to true once all calls of a round are finished. */
  async #finish({ wait, timeout_ms, retried, invoked }: Round): Promise<boolean> {
    const [{ workflows }, { random, reporter }] = [this.#client.queues, this.#world];
    const isOpen = (name: string | undefined): name is string => name !== undefined && !this.#values.has(name);
    const known = (name: string | undefined) => this.#message.steps.find((each) => each.name === name);
    let attempt = known(retried)?.attempts ?? 0;
    let [is_due, is_invoked] = [attempt === 0, known(invoked) !== undefined];
    const kind =
      wait === ONCE ? { for: 'signal' as const } : { for: 'any_signal' as const, signals: [SAID, ONCE, END] };
    const nested = `hold for ${retried}`;
    // The calls of a round begin together, and each may depend on all other entries.
    const own = [wait, retried, invoked, nested];
    const start_index = [...this.#values.keys()].findLastIndex((name) => !own.includes(name)) + 1;
    let must_start = timeout_ms !== undefined && [retried, invoked].some(isOpen);
    if (retried !== undefined && this.#values.get(retried) && this.#values.get(retried) !== this.#values.get(nested))
      reporter.violate('step changed', `"${retried}" of ${this.#message.id} has lost its nested step`);
    for (let first = [wait, retried, invoked].find(isOpen); first; first = [wait, retried, invoked].find(isOpen)) {
      if (await this.#fails()) return false;
      if (this.#is_aborted) {
        if (!(await this.#catchAbort(first))) return false;
      } else if (isOpen(wait) && must_start) {
        must_start = false;
        const start = { name: wait, timeout_ms, start_only: true, ...kind, ...this.#write };
        const reply = await workflows.suspend(CHATS, start, this.#client.options());
        this.#note(reply, wait);
        if (reply.suspended || !isOpen(wait)) reporter.violate('step changed', `the start of "${wait}" has ended it`);
        reporter.sometimes('a wait starts beside an action');
      } else if (isOpen(retried) && is_due && isOpen(nested)) {
        const step = { name: nested, outer: retried, value: String(random.next()), ...this.#write };
        this.#note(await workflows.record(CHATS, step, this.#client.options()), nested);
      } else if (isOpen(invoked) && !is_invoked) {
        const messages = [{ body: Buffer.from(this.#errand(invoked)) }];
        const invoke = { name: invoked, queue: ERRANDS, messages, invoke: true, shares_details: true, ...this.#write };
        this.#note(await workflows.spawn(CHATS, { start_index, ...invoke }, this.#client.options()));
        is_invoked = true;
      } else if (isOpen(retried) && is_due) {
        [attempt, is_due] = [attempt + 1, false];
        const delay_ms = random.pick([0, 50, 200]);
        if (attempt < 3 && random.chance(0.7)) await this.#fail({ name: retried, after: 'retry', attempt, delay_ms });
        else if (random.chance(0.5)) await this.#fail({ name: retried, after: 'continue' });
        else {
          const step = { name: retried, start_index, value: this.#values.get(nested) ?? '', ...this.#write };
          this.#note(await workflows.record(CHATS, step, this.#client.options()), retried);
        }
      } else {
        const pending = [retried, invoked]
          .filter(isOpen)
          .map((name) => ({ name, attempt: name === retried ? attempt : 0 }));
        const request = { pending, ...(isOpen(wait) && { name: wait, timeout_ms, ...kind }), ...this.#write };
        const reply = await workflows.suspend(CHATS, request, this.#client.options());
        if (reply.suspended && pending.length === 2) reporter.sometimes('a backoff and an invoke are pending together');
        if (reply.suspended) return false;
        this.#note(reply, wait);
        is_due = reply.due.length > 0;
      }
    }
    return true;
  }

  /** Lets a call fail with the abort's error. Resolves to true if the handler continues. */
  async #catchAbort(name: string): Promise<boolean> {
    this.#is_aborted = false;
    await this.#fail({ name, after: 'continue', aborted: true, kind: name === ONCE ? 'signal' : 'run' });
    this.#world.reporter.sometimes('a handler catches an abort');
    if (this.#world.random.chance(0.8)) return true;
    await this.#fail({ name, after: 'end', aborted: true });
    await this.#client.queues.leases.nack(CHATS, [this.#message.receipt], this.#client.options());
    return false;
  }

  async #fail(failure: Omit<StepFailure, 'receipt'>): Promise<void> {
    const request = { value: ERROR, ...failure, ...this.#write };
    this.#note(await this.#client.queues.workflows.fail(CHATS, request, this.#client.options()));
  }

  /** Takes in a reply. `name` is that of the call, for a reply that lists no entries. */
  #note({ steps, rank, value, abort_requested }: StepResponse, name = ''): void {
    this.#is_aborted = abort_requested;
    for (const entry of steps) this.#learn(entry);
    if (rank > 0) this.#learn({ ...decode('JournalEntry', new Uint8Array(0)), name, value, rank });
  }

  #learn(entry: JournalEntry): void {
    const { name, kind, rank } = entry;
    const result = kind === EntryKind.invoke ? String(Buffer.from(decode('ChildOutcome', entry.outcome).result)) : '';
    const value = result || entryValue(entry);
    this.#conversation.recorded(this.#group, this.#write.generation, name, rank - 1, value);
    this.#values.set(name, kind === EntryKind.failure ? '' : value);
    // A result is missing if the store has had no space for it.
    if (result !== '' && !result.startsWith(this.#errand(name, '')))
      this.#world.reporter.violate('wrong outcome', `the invoke ${this.#errand(name)} gets the result ${result}`);
  }

  /** The body of a message that only this generation may store. */
  #errand(name: string, generation = String(this.#write.generation)): string {
    return `${name} of turn ${this.#carried.turn} in ${this.#message.id}/${this.#group}, generation ${generation}`;
  }

  /** Sometimes ends the attempt. Resolves to true if it has. */
  async #fails(): Promise<boolean> {
    const [{ random, is_draining }, client, { receipt }] = [this.#world, this.#client, this.#message];
    if (is_draining || !random.chance(FAILURE_CHANCE)) return false;
    const dead = random.chance(0.6);
    client.trace(`fails at the conversation ${this.#message.id}/${this.#group}${dead ? ' for good' : ''}`);
    if (dead) this.#conversation.dying(this.#group, leaseOf(this.#message));
    await client.queues.leases.nack(CHATS, [receipt], { dead, ...client.options() });
    return true;
  }
}

/** The rounds of one run, which are the same in every attempt. */
function roundsOf(seed: number): Round[] {
  const random = new Random(seed);
  const waits = WAITS.slice(0, random.integer(2, WAITS.length));
  if (random.chance(0.5)) waits.splice(random.integer(0, 1), 0, ONCE);
  return waits.map((wait) => ({
    wait,
    timeout_ms: wait === ONCE || random.chance(0.2) ? random.pick([0, 100]) : undefined,
    retried: random.chance(0.25) ? chargeAt(wait) : undefined,
    invoked: random.chance(0.25) ? `label at ${wait}` : undefined,
  }));
}
