/** Passes each command of the queue to the rules, when the first replica applies it. */
import type { Command } from '../../../../src/ts/paxos/replicated_log.js';
import { decode, type PartitionCommand, type SendResponse } from '../../../../src/ts/protocol/messages.js';
import type { StampedCommand } from '../../../../src/ts/store/host/partitions/command_format.js';
import { CommandKind, decodeCommand } from '../../../../src/ts/store/host/state/command.js';
import type { StoreStateMachine } from '../../../../src/ts/store/host/state/state_machine.js';
import type { LeaseGrant } from '../../../../src/ts/store/queue/grant.js';
import type { Reporter } from '../workflows/rules.js';
import { checkHolds, type Hold } from './hold_rules.js';
import { KindRules } from './kind_rules.js';
import { type Content, describe, type View, viewOf } from './view.js';
import { checkYielding, type Yielding } from './yield_rules.js';

const NO_COMMAND = decode('PartitionCommand', new Uint8Array(0));

type Partitions = ReturnType<StoreStateMachine['features']>['partitions'];

/** What the rules know about a partition, wherever it is. */
interface Known {
  readonly rules: KindRules;
  readonly contents: Map<number, Content>;
  view?: View;
  /** The freeze of a move. A cut shares this object, and so learns when the freeze has ended. */
  freeze?: { readonly began_ms: number; lasted_ms: number } | undefined;
  holds: readonly Hold[];
  yielding: Yielding;
  /** The master that proposed the last command. */
  stamped_by?: StampedCommand['stamped_by'];
}

/** Watches the logs of one run. */
export class Observer {
  readonly #reporter: Reporter;
  readonly #trace: (line: string) => void;
  /** By the partition's index. */
  readonly #known = new Map<number, Known>();
  /** The newest instance of each log. */
  readonly #newest = new Map<number, number>();
  readonly #replays = new Set<string>();

  constructor(reporter: Reporter, trace: (line: string) => void) {
    this.#reporter = reporter;
    this.#trace = trace;
  }

  /** Applies an instance of the log with this number through `apply`. A new one is applied command by command. */
  apply(
    log: number,
    instance: number,
    commands: readonly Command[],
    state: Partitions,
    apply: (commands: readonly Command[]) => readonly unknown[],
  ): readonly unknown[] {
    if (instance <= (this.#newest.get(log) ?? 0) || commands.length === 0) return apply(commands);
    this.#newest.set(log, instance);
    return commands.map((command) => {
      const [[result], stamped] = [apply([command]), decodeCommand(command.bytes)];
      if (stamped.kind === CommandKind.partition) this.#applied(state, stamped, result);
      return result;
    });
  }

  /** Notes the first cut of a store's backup. Call the result with the restored state. */
  cut(): (restored: Partitions) => void {
    const saved = new Map(Array.from(this.#known, ([index, known]) => [index, { ...known }]));
    return (restored) => {
      for (const partition of restored.values()) {
        const known = saved.get(partition.index);
        if (known?.view === undefined) throw new Error(`partition ${partition.index} is newer than the backup`);
        const view = viewOf(partition, known.contents, restored);
        known.rules.checkRestored(known.view, view);
        // A restore repeats a thaw between the cuts, which has extended the holds.
        const freeze = restored.placements.isSuspended(partition) ? known.freeze : undefined;
        const shift_ms = freeze === undefined ? (known.freeze?.lasted_ms ?? 0) : 0;
        const holds = known.holds.map((hold) => ({ ...hold, until_ms: hold.until_ms + shift_ms }));
        this.#known.set(partition.index, { ...known, view, holds, freeze });
        if (holds.some(({ until_ms }) => until_ms > view.clock_ms)) this.#reporter.sometimes('a hold is restored');
      }
    };
  }

  /** Names a message that some group has yet to settle. Returns null if there is none. */
  unfinished(): string | null {
    for (const { view } of this.#known.values()) {
      if (view?.delayed.length) return 'a message is still delayed';
      for (const group of view?.groups.values() ?? []) {
        const row = view?.rows.get(Math.min(...group.open));
        if (row !== undefined) return `${describe(group, row)} does not drain`;
      }
    }
    return null;
  }

  #applied(state: Partitions, { body, stamped_by }: StampedCommand, result: unknown): void {
    const proposed = decode('PartitionCommand', body);
    const partition = state.find(proposed.queue_uid, proposed.queue_id);
    if (partition === undefined) return;
    const known: Known = this.#known.get(partition.index) ?? {
      rules: new KindRules(this.#reporter),
      contents: new Map(),
      holds: [],
      yielding: new Map(),
    };
    if (state.placements.refusalOf(proposed) !== null) {
      if (known.view?.queue_id === partition.queue_id) known.freeze ??= { began_ms: state.clock_ms, lasted_ms: 0 };
      return;
    }
    if (known.freeze !== undefined) known.freeze.lasted_ms = state.clock_ms - known.freeze.began_ms;
    const command = result instanceof Error || this.#isRepeatedReplay(proposed) ? NO_COMMAND : proposed;
    for (const [at, { record }] of command.send?.messages.entries() ?? []) {
      const content: Content = JSON.parse(Buffer.from(decode('QueueMessage', record).body).toString());
      known.contents.set((result as SendResponse).ids[at] ?? 0, content);
    }
    const after = viewOf(partition, known.contents, state);
    const before = known.view ?? after;
    const leased = (command.lease ? (result as LeaseGrant[]) : [])
      .filter(({ id, lease }) => before.groups.get(command.group_id)?.leases.get(id) !== lease)
      .flatMap(({ id }) => after.rows.get(partition.group(command.group_id).unsettled.get(id)?.position ?? 0) ?? []);
    const operation = Object.entries(command).find(([, value]) => typeof value === 'object')?.[0];
    for (const { entry, open, started } of after.groups.values())
      this.#trace(
        `${operation}: ${partition.index}/${entry.name} [${entry.kinds}] has ${[...open]}, started ${[...started]}`,
      );
    const change = { command, partition, before, after, leased, frozen_at_ms: known.freeze?.began_ms };
    known.rules.check(change);
    const holds = checkHolds(known.holds, change, this.#reporter);
    if (holds.length > 0 && stamped_by !== known.stamped_by && before.queue_id === after.queue_id)
      this.#reporter.sometimes('the master changes during a hold');
    const yielding = checkYielding(known.yielding, change, this.#reporter);
    this.#known.set(partition.index, { ...known, view: after, holds, yielding, stamped_by, freeze: undefined });
  }

  #isRepeatedReplay({ replay }: PartitionCommand): boolean {
    if (replay?.change === undefined) return false;
    const key = Buffer.from(replay.change.key).toString('hex');
    const is_repeated = this.#replays.has(key);
    this.#replays.add(key);
    return is_repeated;
  }
}
