/** The rules of moves that look inside the replicas, and the crashes that are aimed at the steps of a move. */
import { hash } from 'node:crypto';
import type { Command } from '../../../src/ts/paxos/replicated_log.js';
import { decode } from '../../../src/ts/protocol/messages.js';
import { waitingSendsOf } from '../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { schedulesOf } from '../../../src/ts/store/features/schedules/state/state.js';
import { encodePartition } from '../../../src/ts/store/host/partitions/format.js';
import { CommandKind, decodeCommand } from '../../../src/ts/store/host/state/command.js';
import { SectionWriter } from '../../../src/ts/store/shared/sections.js';
import type { Replica } from '../replica/replica.js';
import type { World } from '../replica/world.js';

const STEPS = 'copying open records freeze state complete switched activate drop cancelling thaw discard'.split(' ');
const ROLES = ['source', 'target', 'catalog'] as const;
const CONTENTS = ['leases', 'backoffs', 'dead letters', 'delayed messages', 'waiting sends', 'schedules', 'controls'];

/** Returns the crashes and kinds of state that a campaign did not reach. */
export function neverReached(reached: ReadonlyMap<string, number>): string[] {
  const crashes = ROLES.flatMap((role) => STEPS.map((step) => `the ${role}'s master crashes after: ${step}`));
  return ['a partition arrives', ...crashes, ...CONTENTS.map((each) => `a partition arrives with ${each}`)].filter(
    (name) => !reached.get(name),
  );
}

/** Looks at each Paxos group whenever the first replica has applied an instance. */
export class MoveRules {
  readonly #world: World;
  readonly #crash_chance: number;
  /** One step is certain to be followed by a crash, so that a campaign also reaches the rare ones. */
  #aimed_step: string | null;
  /** By Paxos group: its newest instance, and the partitions that served after it. */
  readonly #newest = new Map<number, { instance: number; serving: string[] }>();
  /** The hash of each frozen partition, by the epoch of its freeze. */
  readonly #frozen = new Map<number, string>();

  constructor(world: World) {
    this.#world = world;
    this.#crash_chance = world.random('crashes in moves').pick([0, 0.02, 0.08]);
    this.#aimed_step = world.random('crashes in moves').pick(STEPS);
  }

  applied(replica: Replica, group: number, instance: number, commands: readonly Command[]): void {
    if (instance <= (this.#newest.get(group)?.instance ?? 0)) return;
    const { partitions } = replica.store.features(group);
    const serving: string[] = [];
    for (const partition of partitions.values()) {
      const { queue, queue_id, index } = partition;
      const id = { queue_uid: queue.queue_uid, queue_id };
      const name = `partition ${index} of ${queue.name} (${queue.queue_uid})`;
      if (partitions.placements.refusalOf(id) === null) serving.push(name);
      const epoch = partitions.placements.find(id)?.frozen_for;
      if (!epoch) continue;
      const writer = new SectionWriter(0);
      encodePartition(partition, writer);
      const digest = hash('md5', Buffer.concat(writer.parts()));
      if ((this.#frozen.get(epoch) ?? digest) !== digest) this.#world.violation(`frozen copy changed: ${name}`);
      this.#frozen.set(epoch, digest);
    }
    this.#newest.set(group, { instance, serving });
    const all = [...this.#newest.values()].flatMap((each) => each.serving);
    const twice = all.find((name, at) => all.indexOf(name) < at);
    if (twice !== undefined) this.#world.violation(`two copies serve: ${twice}`);
    for (const { bytes } of commands) this.#noteStep(replica, group, bytes);
  }

  /** Names a move, or a copy that neither serves nor is gone. Returns null if there is none. */
  unfinished(): string | null {
    for (const { store } of this.#world.machines.flatMap(({ process }) => process ?? [])) {
      const [move] = store.features(0).catalog.moves.by_id.values();
      if (move !== undefined) return `move ${move.id} of queue ${move.queue} is still ${move.phase}`;
      const left = store.sum(
        ({ partitions: each }) => each.placements.arrivals().length + each.count - each.serving().length,
      );
      if (left > 0) return 'a copy is left over from a move';
    }
    return null;
  }

  #noteStep({ store }: Replica, group: number, bytes: Uint8Array): void {
    const world = this.#world;
    const command = decodeCommand(bytes);
    const content = command.kind === CommandKind.partition ? decode('PartitionCommand', command.body) : undefined;
    const recorded =
      command.kind === CommandKind.catalog ? decode('CatalogCommand', command.body).moves?.put[0] : undefined;
    const step = content?.move?.step ?? recorded?.phase;
    if (step === undefined) return;
    world.trace(`move step ${step} of partition ${content?.queue_id ?? recorded?.from_number}`);
    const arrived =
      step === 'activate' && content && store.features(group).partitions.find(content.queue_uid, content.queue_id);
    if (arrived) {
      const [first] = arrived.groups.values();
      const { delayed } = arrived;
      const [waiting_sends, schedules] = [waitingSendsOf(arrived), schedulesOf(arrived)];
      const counts = [first?.unsettled.in_flight.size, first?.unsettled.delayed_count, first?.dead.count];
      for (const [at, has] of [
        ...counts,
        delayed.table.count,
        waiting_sends.count,
        schedules,
        arrived.sparse,
      ].entries()) {
        if (has) world.sometimes(`a partition arrives with ${CONTENTS[at]}`);
      }
      world.sometimes('a partition arrives');
    }
    const moves = [...store.features(0).catalog.moves.by_id.values()];
    const move = recorded ?? moves.find((each) => [each.from_number, each.to_number].includes(content?.queue_id ?? 0));
    if (move === undefined || !world.strikes('crashes in moves', step === this.#aimed_step ? 1 : this.#crash_chance))
      return;
    if (step === this.#aimed_step) this.#aimed_step = null;
    const role = world.random('crashes in moves').pick(ROLES);
    const victim = { source: move.from_number, target: move.to_number, catalog: 0 }[role] % world.plan.groups;
    world.timeline.after(world.random('crashes in moves').wait(1), () => {
      const machine = world.machines.find(({ process }) => process?.leads(victim));
      if (world.healing || machine === undefined) return;
      world.sometimes(`the ${role}'s master crashes after: ${step}`);
      machine.crash();
    });
  }
}
