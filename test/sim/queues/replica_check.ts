/** The checks that look inside the replicas. All other checks use only what the clients have observed. */
import { createHash } from 'node:crypto';
import type { Command } from '../../../src/ts/paxos/replicated_log.js';
import { decode } from '../../../src/ts/protocol/messages.js';
import { CATALOG_GROUP } from '../../../src/ts/store/cluster/catalog/state/feature.js';
import { PARTITION_FORMAT } from '../../../src/ts/store/host/partitions/command_format.js';
import { TableId } from '../../../src/ts/store/queue/tables/message_table.js';
import { Violation } from '../replica/checker.js';
import type { Replica } from '../replica/replica.js';
import type { World } from '../replica/world.js';

/** The snapshots are compared at every instance that is a multiple of this number, and at the end. */
const COMPARE_EVERY = 32;
const TABLE_NAMES = new Map<number, string>(Object.entries(TableId).map(([name, id]) => [id, name.toLowerCase()]));

/** Compares the states of the replicas, and checks that the catalog and the partitions agree. */
export class ReplicaCheck {
  readonly #world: World;
  /** The hash of the first snapshot that was taken, by "Paxos group:instance". */
  readonly #hashes = new Map<string, string>();

  /** The tag of the latest update of each queue, by queue name and version of the entry. */
  readonly #updates = new Map<string, Map<number, string>>();

  constructor(world: World) {
    this.#world = world;
  }

  /** Checks an instance. A replica that replays its log after a restart is compared with its own past too. */
  applied(replica: Replica, group: number, instance: number, commands: readonly Command[]): void {
    if (instance % COMPARE_EVERY === 0) this.#world.guard(() => this.#compare(replica, group));
    if (group === CATALOG_GROUP) this.#noteUpdates(replica);
    if (!replica.leads(group)) return;
    for (const { bytes } of commands) {
      if (bytes[0] !== PARTITION_FORMAT.kind) continue;
      const { carry } = decode('PartitionCommand', PARTITION_FORMAT.decode(Buffer.from(bytes)).body);
      for (const { table } of carry?.records ?? [])
        this.#world.sometimes(`a record is carried forward: ${TABLE_NAMES.get(table)}`);
    }
  }

  /** Names a change of the catalog that some replica has not seen finished. Returns null if there is none. */
  unfinished(): string | null {
    const [name] = this.#replicas().flatMap(({ store }) => [...store.features(CATALOG_GROUP).catalog.pending]);
    return name === undefined ? null : `the catalog has an unfinished change of queue ${name}`;
  }

  /** Makes the final checks, once all replicas have applied the same instances. Throws a Violation. */
  finish(): void {
    this.#checkUpdates();
    const groups = [...this.#world.checkers.keys()];
    for (const replica of this.#replicas()) {
      for (const group of groups) this.#compare(replica, group);
      const partitions = groups.flatMap((group) => [...replica.store.features(group).partitions.values()]);
      // A move raises the version of an entry without installing it.
      const field = replica.store.features(CATALOG_GROUP).catalog.moves.switch_count > 0 ? 'updated_at_ms' : 'version';
      const found = partitions.map(({ queue, queue_id }) => `${queue.name} v${queue[field]} #${queue_id}`);
      const entries = replica.store.features(CATALOG_GROUP).catalog.entries();
      const listed = entries.flatMap(({ name, [field]: version, partitions: addresses }) =>
        addresses.map(({ queue_id }) => `${name} v${version} #${queue_id}`),
      );
      if (found.sort().join() !== listed.sort().join()) {
        this.#fail(`replica ${replica.id} has the partitions [${found}], but its catalog lists [${listed}]`);
      }
      if (partitions.length > 0 && groups.some((group) => (replica.node?.status(group).first_retained ?? 0) > 100)) {
        this.#world.sometimes('a log with named queues is truncated');
      }
    }
  }

  #noteUpdates({ store }: Replica): void {
    for (const { name, version, settings } of store.features(CATALOG_GROUP).catalog.entries()) {
      const versions = this.#updates.get(name) ?? new Map<number, string>();
      this.#updates.set(name, versions.set(version, settings?.tags[0]?.value ?? ''));
    }
  }

  /** The tag of an update never returns once another update or a new queue has replaced it. */
  #checkUpdates(): void {
    for (const [name, versions] of this.#updates) {
      const tags = [...versions].sort(([one], [other]) => one - other).map(([, tag]) => tag);
      const again = tags.find((tag, at) => tag !== '' && tag !== tags[at - 1] && tags.indexOf(tag) < at);
      if (again !== undefined) this.#fail(`change applied twice: update ${again} of queue ${name}`);
    }
  }

  #compare(replica: Replica, group: number): void {
    const instance = replica.appliedThrough(group);
    const hash = createHash('md5');
    for (const part of replica.store.snapshot(group)) hash.update(part);
    const [key, digest] = [`${group}:${instance}`, hash.digest('hex')];
    if ((this.#hashes.get(key) ?? digest) !== digest) {
      this.#fail(`replica ${replica.id} has a different snapshot at instance ${instance} of Paxos group ${group}`);
    }
    this.#hashes.set(key, digest);
  }

  #replicas(): Replica[] {
    return this.#world.machines.flatMap(({ process }) => process ?? []);
  }

  #fail(message: string): never {
    throw new Violation(this.#world.timeline.now_ms, message);
  }
}
