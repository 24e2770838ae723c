/** What happens to whole stores: restarts, upgrades, backups and restores. */

import { FEATURE_LEVEL_MAX } from '../../../../src/ts/common/queue_api/feature_levels.js';
import { sleep } from '../../../../src/ts/common/time/environment.js';
import { commandsIn } from '../../../../src/ts/paxos/driver/recovery.js';
import { StoreRenewal } from '../../../../src/ts/store/host/backup/renewal.js';
import { RestoreMarker } from '../../../../src/ts/store/host/backup/restore_marker.js';
import { TwoCutMachine } from '../../../../src/ts/store/host/backup/two_cuts.js';
import type { StoreStateMachine } from '../../../../src/ts/store/host/state/state_machine.js';
import type { VirtualStore } from '../../../support/virtual_store.js';
import type { Cuts } from './facts.js';
import { noteCleared, noteEnd } from './rules/workflows.js';
import { type Job, messageOf } from './view.js';
import type { World } from './world.js';

/** Longer than the time limit of any call, so that no request of the old cluster reaches the new one. */
const OUTAGE_MS = 6_000;

/** The backup of one store. `machine` and `jobs` are those of the first cut. */
export interface Backup extends Cuts {
  readonly store: VirtualStore;
  readonly machine: TwoCutMachine;
  readonly jobs: readonly Job[];
  /** The number of partitions that had ever switched to another store. */
  readonly switch_count: number;
}

/** Recovers a store from its last checkpoint and its log, which must give the same state, and truncates the log. */
export function restart({ observer }: World, store: VirtualStore): void {
  const [before, { state_bytes }] = [Buffer.concat(store.machine.snapshot(0)), store.state];
  const name = `store ${store.store_id}`;
  store.restart();
  observer.check(before.equals(Buffer.concat(store.machine.snapshot(0))), 'snapshots round-trip', name);
  const sum = [...store.state.values()].reduce((bytes, each) => bytes + each.state_bytes, 0);
  observer.check(state_bytes === sum, 'the size of the state is exact', `${name} had ${state_bytes} for ${sum}`);
  observer.refresh(store);
  store.checkpoint();
}

/** Raises the level of one store, so that the two differ for a while. */
export function upgrade(world: World): void {
  const store = world.faults.pick(world.cluster.stores);
  if (store.log.level === FEATURE_LEVEL_MAX) return;
  store.setLevel(FEATURE_LEVEL_MAX);
  for (const job of jobsIn(world, store)) world.observer.meet('upgrade', job);
}

/** Takes the two cuts of each store while the other actions go on. Rejects if a partition has switched meanwhile. */
export async function backUp(world: World): Promise<Backup[]> {
  const { faults, clock, client, cluster } = world;
  const checkSwitches = await client.moves.pauseSwitches();
  const begun: Omit<Backup, 'second'>[] = [];
  for (const store of faults.pick([cluster.stores, cluster.stores.toReversed()])) {
    const first = store.log.appliedThrough(0);
    const machine = new TwoCutMachine(1, first);
    copyState(store.machine, machine);
    begun.push({ store, machine, first, jobs: jobsIn(world, store), switch_count: world.moves.switch_count });
    await sleep(clock, faults.integer(1, 400));
  }
  const backups: Backup[] = [];
  // The catalog's store comes last.
  for (const each of begun.sort((one, other) => other.store.store_id - one.store.store_id)) {
    backups.push({ second: each.store.log.appliedThrough(0), ...each });
    await sleep(clock, faults.integer(1, 200));
  }
  await checkSwitches();
  return backups;
}

/** Replaces one store or both by their backups, which must have all that was unfinished at the first cuts. */
export async function restore(world: World, all: readonly Backup[]): Promise<void> {
  const { observer, clock, cluster, faults, moves } = world;
  // The rules cannot tell which copy serves if a store goes back to a time before a move.
  const is_alone = moves.by_id.size === 0 && moves.switch_count === all[0]?.switch_count && faults.chance(0.5);
  const backups = is_alone ? [faults.pick(all)] : all;
  observer.has_lost_writes ||= is_alone;
  for (const { store } of backups) {
    store.is_reachable = false;
    store.queues.stop();
  }
  await world.client.close();
  await clock.advance(OUTAGE_MS);
  observer.restores += 1;
  if (!is_alone) observer.views.clear();
  for (const { store, machine, first, second } of backups) {
    // The store keeps its log, which stands in for the copy in the backup.
    store.log.corrupt.clear();
    for (let at = first + 1; at <= second; at += 1) machine.apply(0, at, commandsIn(await store.log.value(0, at)));
  }
  const is_held = world.holds.chance(0.5);
  for (const { store, machine, first, second, jobs } of backups) {
    observer.trace?.(`store ${store.store_id} is restored`);
    const raise = (counter: number): number => Math.max(counter + 2 ** 32, observer.restores * 2 ** 44);
    const renewal = new StoreRenewal(store.store_id, 1, raise);
    for (const each of backups) renewal.adoptCatalog(each.machine.group(0));
    new RestoreMarker(String(observer.restores), is_held).mark(machine.group(0));
    renewal.renew(machine.group(0), is_alone);
    copyState(machine, store.machine);
    store.log.level = FEATURE_LEVEL_MAX;
    store.checkpoint();
    store.restart();
    store.is_reachable = true;
    observer.facts.restore(store.store_id, { first, second });
    observer.facts.source = { store_id: store.store_id, instance: first };
    observer.refresh(store);
    checkRestored(world, store, jobs);
  }
  world.client = cluster.connect();
}

/** Ends the holds of all stores. */
export async function resume({ client }: World): Promise<void> {
  await client.restore.resume(await client.restore.state());
}

function checkRestored(world: World, store: VirtualStore, earlier: readonly Job[]): void {
  const { observer } = world;
  const restored = new Map(jobsIn(world, store).map((job) => [job.name, job]));
  for (const job of restored.values())
    if (job.partition.shared?.first_copies.hasCopy(job.id)) observer.facts.add('leased', messageOf(job));
  for (const was of earlier) {
    const is = restored.get(was.name);
    // The group "audit" may have been deleted between the cuts.
    if (is === undefined && was.group.entry.name !== 'default') continue;
    if (was.is_open && was.is_aborted) noteEnd(was, ['aborted'], observer.facts);
    else if (was.is_open)
      observer.check(is?.is_open || is?.status?.outcome === 'replaced', 'a restore loses no message', was);
    // The restore ends an aborted message that was in flight.
    const dead_letters = was.is_open && was.is_aborted && is?.is_lost ? 1 : was.dead_letters;
    observer.check((is?.dead_letters ?? 0) === dead_letters, 'a restore keeps the dead letters', was);
    if (is?.journal.length === 0 && observer.facts.last('replayed', was.name)) noteCleared(was, observer.facts);
    else if (is?.is_open) observer.check(is.journal.length >= was.journal.length, 'a restore keeps the journals', was);
    if (is !== undefined) observer.meet('restore', is);
  }
}

function jobsIn({ observer }: World, { state }: VirtualStore): Job[] {
  return observer.jobs.filter(
    ({ partition }) => state.find(partition.queue.queue_uid, partition.queue_id) === partition,
  );
}

function copyState(from: StoreStateMachine, to: StoreStateMachine): void {
  to.restore(0, Buffer.concat(from.snapshot(0)), Buffer.concat(from.retention(0)));
  to.restored(0);
}
