/** Applies the commands of workflows to the state machine of ../leases/fixture.ts, without a master. */
import {
  decode,
  encode,
  type FailStepCommand,
  type ForwardedMessage,
  type Init,
  type StepCommand,
} from '../../../../../src/ts/protocol/messages.js';
import { UNREAD_SIGNALS_MAX } from '../../../../../src/ts/protocol/queues/limits.js';
import { AfterFailure, StepKind } from '../../../../../src/ts/protocol/queues/workflows.js';
import { hashOf } from '../../../../../src/ts/store/delivery/names.js';
import { waitingSendsOf } from '../../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import {
  deliveredEntries,
  toUnread,
  type UnreadEntry,
} from '../../../../../src/ts/store/features/workflows/master/journal_reader.js';
import { isUnread } from '../../../../../src/ts/store/features/workflows/state/journal_rows.js';
import type { StepResult } from '../../../../../src/ts/store/features/workflows/state/journal_writer.js';
import type { Journal } from '../../../../../src/ts/store/features/workflows/state/journals.js';
import { LATE } from '../../../../../src/ts/store/features/workflows/state/signals.js';
import { workflowsOf } from '../../../../../src/ts/store/features/workflows/state/slot.js';
import type { RecordLocation } from '../../../../../src/ts/store/queue/tables/message_ref.js';
import { forwarded } from '../../forwarding/fixture.js';
import { describe } from '../../workflows/fixture.js';
import { COMMAND_OFFSET, type Leased, type Message } from '../leases/fixture.js';
import { Jobs } from '../leases/jobs.js';

/** The partition to which children go. */
export const CHILDREN = { queue_uid: 7, partition: 0 };

/** The record of an entry or a signal. */
export const recordOf = (name: string, value = '') => encode('JournalEntry', { name, value });

/** A wait. `awaited` has the names of signals or of a spawn, and `pending` those of backoffs and invokes. */
export interface WaitOptions {
  readonly timeout_ms?: number;
  readonly awaited?: readonly string[];
  readonly pending?: readonly string[];
}

/** The calls of a handler that holds a message. */
export class Handler {
  readonly leased: Leased;
  readonly id: number;
  /** The generation that its writes name. */
  generation: number;
  readonly #flows: Flows;

  constructor(flows: Flows, leased: Leased) {
    this.#flows = flows;
    this.leased = leased;
    this.id = leased.id;
    const [start] = deliveredEntries(flows.group(leased.group_id), leased.id);
    this.generation = start === undefined ? 0 : flows.build(start).generation;
  }

  step(name: string, value = '1', fields: Init<StepCommand> = {}): StepResult {
    return this.#write(name, { record: recordOf(name, value), ...fields });
  }

  /** Returns the entries that the command has finished, or null if it has suspended the message. */
  wait(name: string, kind: keyof typeof StepKind, options: WaitOptions = {}): string[] | null {
    return this.#flows.entriesIn(this.request(name, kind, options));
  }

  /** Like `wait`, for backoffs and invokes alone. */
  await(...pending: string[]): string[] | null {
    return this.wait('', 'sleep', { pending });
  }

  /** Like `wait`, but returns the whole answer. */
  request(name: string, kind: keyof typeof StepKind, { timeout_ms, awaited = [], pending = [] }: WaitOptions = {}) {
    return this.#write(name, {
      kind: StepKind[kind],
      timeout_ms,
      awaited_hashes: awaited.map(hashOf),
      open_record: kind === 'any_signal' ? recordOf(name, JSON.stringify(awaited)) : undefined,
      pending: pending.map((each) => ({ name_hash: hashOf(each) })),
    });
  }

  /** Stores a part of a spawn. */
  part(name: string, sends: number | ForwardedMessage[], fields: Init<StepCommand> = {}): StepResult {
    const messages = typeof sends === 'number' ? Array.from({ length: sends }, () => forwarded('child')) : sends;
    return this.#write(name, { kind: StepKind.spawn, sends: messages, ...fields });
  }

  /** Stores a whole spawn, and returns the numbers of its children. */
  spawn(name: string, count: number, fields: Init<StepCommand> = {}): number[] {
    const sends = () => waitingSendsOf(this.#flows.partition).to(CHILDREN)?.refs;
    const last = sends()?.last_position ?? 0;
    this.part(name, count, { done: true, ...fields });
    return Array.from(sends()?.from(last + 1) ?? [], ({ position }) => position);
  }

  /** Starts an invoke, and returns the number of its child. */
  invoke(name: string, timeout_ms?: number): number {
    return this.spawn(name, 1, { kind: StepKind.invoke, timeout_ms })[0] ?? 0;
  }

  /** Records a final failure, unless `fields` say otherwise. */
  fail(name: string, fields: Init<FailStepCommand> = {}): StepResult {
    const command = { name_hash: hashOf(name), record: recordOf(name, '{}'), ...this.#lease, ...fields };
    return this.#flows.apply('fail_step', command, { group_id: this.leased.group_id });
  }

  /** Records a failed attempt of a step. */
  retry(name: string, delay_ms: number, attempt = 1): StepResult {
    return this.fail(name, { after: AfterFailure.retry, attempt, delay_ms });
  }

  continueAsNew(value = '', sends: ForwardedMessage[] = []): void {
    const command = { record: recordOf('', value), sends, ...this.#lease };
    this.#flows.apply('continue_as_new', command, { group_id: this.leased.group_id });
  }

  ack(): void {
    this.#flows.ack([this.leased]);
  }

  nack(delay_ms = 0): void {
    this.#flows.nack([this.leased], { delay_ms });
  }

  /** Makes the message a dead letter. */
  die(): void {
    this.#flows.nack([this.leased], { dead: true });
  }

  get #lease() {
    return { id: this.id, lease: this.leased.lease, generation: this.generation };
  }

  #write(name: string, fields: Init<StepCommand>): StepResult {
    const command = { name_hash: name === '' ? 0 : hashOf(name), record: recordOf(name), ...this.#lease, ...fields };
    return this.#flows.apply('step', command, { group_id: this.leased.group_id });
  }
}

/** A partition whose messages are workflows. */
export class Flows extends Jobs {
  constructor(...options: ConstructorParameters<typeof Jobs>) {
    super(...options);
    // Some tests change the state directly, which a twin would miss. The simulators restore workflows from snapshots.
    this.replica.twin = null;
  }

  get workflows() {
    const workflows = workflowsOf(this.partition);
    if (!workflows) throw new Error('the partition has no workflows');
    return workflows;
  }

  /** Sends a message, and leases it in the first group. */
  begin(fields?: Partial<Message>): Handler {
    this.add('order', fields);
    return this.next();
  }

  next(group_id = 1): Handler {
    const [leased] = this.receive({ max: 1, group_id });
    if (leased === undefined) throw new Error(`group ${group_id} has delivered nothing`);
    return new Handler(this, leased);
  }

  journal(id: number, group_id = 1): Journal {
    const journal = this.workflows.journals.get(this.group(group_id), id);
    if (journal === undefined) throw new Error(`message ${id} has no journal`);
    return journal;
  }

  hasJournal(id: number, group_id = 1): boolean {
    return this.workflows.journals.get(this.group(group_id), id) !== undefined;
  }

  /** Gives a journal the counts that thousands of entries or megabytes of values would give it. */
  inflate(id: number, counts: Partial<Pick<Journal, 'entries' | 'bytes'>>): void {
    this.workflows.journals.save(this.group(), { ...this.journal(id), ...counts });
  }

  isSuspended(id: number, group_id = 1): boolean {
    return this.group(group_id).unsettled.get(id)?.is_suspended === true;
  }

  /** `groups` is the number of groups that did not have the signal. With `signal_id`, it is a further value. */
  signal(id: number, name: string, value = '1', signal_id = '') {
    const id_hash = signal_id === '' ? 0 : hashOf(`${name} ${signal_id}`);
    const result = this.apply('signal', { id, name_hash: hashOf(name), id_hash, record: recordOf(name, value) });
    return { groups: result % LATE, is_late: result >= LATE };
  }

  /** Gives the first group 100 unread signals. All but one are copies of its row, because commands would be slow. */
  fillWithSignals(id: number): void {
    this.signal(id, 'other');
    const [{ entries }, journal] = [this.workflows.journals, this.journal(id)];
    for (const signal of entries.signalsOf(journal, hashOf('other'))) {
      for (let count = 1; count < UNREAD_SIGNALS_MAX; count += 1)
        entries.putSignal({ ...signal, position: entries.nextKey(journal) });
    }
  }

  /** The names of the signals that a wait may still read. */
  unreadSignals(id: number, group_id = 1): string[] {
    const signals = this.workflows.journals.entries.signalsOf(this.journal(id, group_id));
    return signals
      .filter((each) => isUnread(each) && !each.is_gap)
      .map((each) => decode('JournalEntry', this.bytesAt(each)).name);
  }

  /** Reports the outcome of some children, and returns the number of those that had none yet. */
  endChildren(numbers: readonly number[], { failed = false, result = '' } = {}): number {
    const outcome = { outcome: failed ? 'dead_lettered' : 'acknowledged', result: Buffer.from(result) };
    const record = failed || result !== '' ? encode('ChildOutcome', outcome) : undefined;
    const children = numbers.map((number) => ({ number, failed, record, detail_bytes: result.length }));
    return this.apply('children_ended', { children, ...CHILDREN });
  }

  /** Redrives all dead letters of the first group from a step. */
  redriveFrom(name: string): number {
    const before = this.partition.end_position;
    return this.apply('dead_letters', { redrive: true, before, from_step_hash: hashOf(name) });
  }

  /** The entries that a delivery of a message would have. */
  delivered(id: number, group_id = 1): string[] {
    return deliveredEntries(this.group(group_id), id).map((each) => describe(this.build(each)));
  }

  /** The entries of an answer, or null if the command has ended the lease. */
  entriesIn(result: StepResult): string[] | null {
    return result === null ? null : result.entries.map((each) => describe(this.build(toUnread(each, 0))));
  }

  build({ records, build }: UnreadEntry) {
    return build(records.map((each) => this.bytesAt(each)));
  }

  bytesAt({ instance, offset, length }: RecordLocation): Uint8Array {
    const command = this.replica.log[instance - 1];
    if (command === undefined) throw new Error(`the log has no instance ${instance}`);
    return command.subarray(offset - COMMAND_OFFSET, offset - COMMAND_OFFSET + length);
  }
}

/** The entry of a join that is over. */
export function joinEntry(name: string, total: number, acknowledged: number, failed = 0): string {
  return `join ${name} ${JSON.stringify({ total, acknowledged, failed, timed_out: acknowledged + failed < total })}`;
}
