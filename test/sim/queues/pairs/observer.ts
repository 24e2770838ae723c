/** Watches every command that the stores apply, and passes it to the rules with the views before and after it. */

import { DedupMode } from '../../../../src/ts/common/queue_api/message_fields.js';
import { decode, type PartitionCommand, type SendResponse } from '../../../../src/ts/protocol/messages.js';
import type { StampedCommand } from '../../../../src/ts/store/host/partitions/command_format.js';
import { CommandKind, decodeCommand } from '../../../../src/ts/store/host/state/command.js';
import type { LeaseGrant } from '../../../../src/ts/store/queue/grant.js';
import type { Partition } from '../../../../src/ts/store/queue/partition.js';
import { restoreFrom, snapshotOf } from '../../../store/named/replicated/leases/fixture.js';
import { headerOf } from '../../../store/named/schedules/fixture.js';
import type { VirtualStore } from '../../../support/virtual_store.js';
import { type Operation, STATES } from './coverage.js';
import { Facts } from './facts.js';
import { type Content, describe, type Job, messageOf, placeOf, type View, viewOf } from './view.js';

const NO_COMMAND = decode('PartitionCommand', new Uint8Array(0));

/** One applied command. */
export interface Change {
  /** Empty if it was refused or is a repetition, so that it explains no difference between the views. */
  readonly command: PartitionCommand;
  readonly result: unknown;
  readonly partition: Partition;
  readonly now: { readonly clock_ms: number; readonly wall_ms: number; readonly level: number };
  /** Whether the store is held after a restore. */
  readonly is_held: boolean;
  readonly before: View;
  readonly after: View;
  /** The messages that it has stored or brought back, by id, and the jobs that it has leased. */
  readonly stored: ReadonlyMap<number, Content>;
  readonly leased: readonly Job[];
}

/** Checks a command. */
export type Rule = (change: Change, observer: Observer) => void;

/** What a run has seen so far. */
export class Observer {
  readonly facts = new Facts();
  /** By `placeOf` and by `messageOf`. */
  readonly views = new Map<string, View>();
  readonly contents = new Map<string, Content>();
  /** The number of meetings of each pair. */
  readonly met = new Map<string, number>();
  /** The first violation of each rule. */
  readonly violations = new Map<string, string>();
  /** Each restore may repeat a forwarded message once. */
  restores = 0;
  /** Set once a store was restored alone, after which the two may disagree about what has been forwarded. */
  has_lost_writes = false;
  readonly trace: ((line: string) => void) | undefined;
  readonly #rules: readonly Rule[];

  constructor(rules: readonly Rule[], trace?: (line: string) => void) {
    this.#rules = rules;
    this.trace = trace;
  }

  get jobs(): Job[] {
    return [...this.views.values()].flatMap((view) => [...view.values()]);
  }

  /** Records a violation unless the rule holds. */
  check(holds: unknown, rule: string, subject: Job | string): void {
    if (holds || this.violations.has(rule)) return;
    this.violations.set(rule, typeof subject === 'string' ? subject : `${subject.name} (${describe(subject)})`);
    this.trace?.(`VIOLATED: ${rule}: ${this.violations.get(rule)}`);
  }

  /** Like `check`, for a rule that relies on the state of both stores. */
  checkAcross(holds: unknown, rule: string, subject: Job | string): void {
    this.check(holds || this.has_lost_writes, rule, subject);
  }

  has(job: Job, state: (typeof STATES)[keyof typeof STATES]): boolean {
    return state(job, this.views.get(placeOf(job.partition)) ?? new Map(), this.facts);
  }

  /** Notes that an operation has taken effect on a job. `also` is a state that the operation has brought along. */
  meet(operation: Operation, job: Job, also?: keyof typeof STATES): void {
    for (const [name, state] of Object.entries(STATES)) {
      const pair = `${operation} + ${name}`;
      if (name === also || this.has(job, state)) this.met.set(pair, (this.met.get(pair) ?? 0) + 1);
    }
  }

  /** Takes new views of a store whose state has been replaced. */
  refresh({ state }: VirtualStore): void {
    for (const partition of state.values())
      if (!isFrozen(state, partition)) this.views.set(placeOf(partition), viewOf(partition, this.contents));
  }

  watch(store: VirtualStore): void {
    const { machine, store_id } = store;
    const apply = machine.apply.bind(machine);
    let seen = 0;
    machine.apply = (paxos_group, instance, commands) => {
      // A restart applies the log again.
      if (instance <= seen) return apply(paxos_group, instance, commands);
      seen = instance;
      this.facts.source = { store_id, instance };
      return commands.map((command) => {
        try {
          const [[result], stamped] = [apply(paxos_group, instance, [command]), decodeCommand(command.bytes)];
          if (stamped.kind === CommandKind.partition) this.#applied(store, stamped, result);
          return result;
        } catch (error) {
          this.check(false, 'no command crashes a replica', String((error as Error).stack));
          return error;
        }
      });
    };
  }

  #applied({ state, store_id, machine }: VirtualStore, stamped: StampedCommand, result: unknown): void {
    const proposed = decode('PartitionCommand', stamped.body);
    const partition = state.find(proposed.queue_uid, proposed.queue_id);
    if (partition === undefined || isFrozen(state, partition)) return;
    const command = result instanceof Error || this.#isRepetition(proposed) ? NO_COMMAND : proposed;
    const stored = this.#noteContents(partition, command, result as SendResponse);
    const place = placeOf(partition);
    const [before = new Map<string, Job>(), after] = [this.views.get(place), viewOf(partition, this.contents)];
    const leased = (command.lease ? (result as LeaseGrant[]) : []).flatMap(({ id, lease }) => {
      const name = `${place}#${id}@${command.group_id}`;
      return before.get(name)?.lease === lease ? [] : (after.get(name) ?? []);
    });
    if (this.trace !== undefined) {
      const operation = Object.entries(command).findLast(([, value]) => value)?.[0] ?? 'nothing';
      for (const [name, { content }] of new Map([...before, ...after])) {
        const [was, is] = [describe(before.get(name)), describe(after.get(name))];
        const subject = `${name} ${content.label} [${content.tenant}:${content.key}]`;
        if (was !== is) this.trace(`store ${store_id} level ${state.level} ${operation}: ${subject} ${was} -> ${is}`);
      }
    }
    const is_held = machine.features(0).last_restore.hold !== null;
    for (const rule of this.#rules)
      rule({ command, result, partition, now: state, is_held, before, after, stored, leased }, this);
    this.views.set(place, after);
    // A restart rarely falls between the steps of a replay or a purge.
    if (!(command.replay ?? command.purge) || !partition.shared?.is_behind) return;
    const copy = restoreFrom(snapshotOf(machine)).features(0).partitions;
    this.check(copy.state_bytes === state.state_bytes, 'a snapshot has all unfinished work', place);
  }

  #isRepetition({ replay, purge, abort, signal, returns, dead_letters, end_messages }: PartitionCommand): boolean {
    const change = (replay ?? purge ?? abort ?? signal ?? returns ?? dead_letters ?? end_messages)?.change;
    if (change === undefined) return false;
    this.facts.add('changed', String(change.key));
    return this.facts.count('changed', String(change.key)) > 1;
  }

  #noteContents(partition: Partition, { send }: PartitionCommand, result: SendResponse): Map<number, Content> {
    const stored = new Map<number, Content>();
    for (const [at, { record, dedup_mode, dedup_digest }] of send?.messages.entries() ?? []) {
      const [id = 0, message] = [result.ids[at], decode('QueueMessage', record)];
      const [name, run] = [messageOf({ partition, id }), headerOf(message, 'scheduled-for')];
      const series = dedup_mode === DedupMode.replace ? String(dedup_digest) : '';
      const is_unique = dedup_mode !== DedupMode.window;
      const unique = is_unique ? String(dedup_digest) : '';
      const content = { label: `${Buffer.from(message.body)}${run}`, is_run: run !== '', series, unique, ...message };
      if (result.duplicates[at]) {
        if (id !== 0 && dedup_mode === DedupMode.pending) this.facts.add('stored', content.label);
        continue;
      }
      stored.set(id, content);
      if (send?.returned !== undefined) continue;
      this.check(!this.contents.has(name), 'no id is used twice', name);
      this.contents.set(name, content);
    }
    return stored;
  }
}

/** The source of a move keeps its frozen copy for a while after the target has begun to serve. */
function isFrozen({ placements }: VirtualStore['state'], { queue: { queue_uid }, queue_id }: Partition): boolean {
  return Boolean(placements.find({ queue_uid, queue_id })?.frozen_for);
}
