/** A series in memory, and its restore by the production `Rebuilder`. */
import type { BackupGroup } from '../../../src/ts/backup/format.js';
import { keyOfGroup, type Mark } from '../../../src/ts/backup/mark.js';
import { FEATURE_LEVEL_MAX } from '../../../src/ts/common/queue_api/feature_levels.js';
import { assert } from '../../../src/ts/errors.js';
import { LeveledStateMachine } from '../../../src/ts/paxos/features/levels.js';
import { CATALOG_STORE } from '../../../src/ts/protocol/store_list.js';
import { type GroupImage, Rebuilder } from '../../../src/ts/restore/rebuild.js';
import { newClusterId } from '../../../src/ts/restore/target.js';
import type { GroupState } from '../../../src/ts/store/host/state/group_state.js';
import { encodeSnapshot } from '../../../src/ts/store/host/state/snapshot.js';
import { StoreStateMachine } from '../../../src/ts/store/host/state/state_machine.js';

const CLUSTER_ID = `${newClusterId(Date.UTC(2030, 0)).slice(0, -8)}00000000`;

/** One Paxos group of a series. */
export interface SeriesGroup {
  readonly entry: BackupGroup;
  readonly checkpoint: NonNullable<GroupImage['checkpoint']>;
  /** From the checkpoint's `first_needed` on. */
  readonly values: Uint8Array[];
}

/** By `keyOfGroup`. */
export type Series = ReadonlyMap<string, SeriesGroup>;

/** One Paxos group of a restored store. */
export interface RestoredGroup {
  /** The key of the Paxos group that it comes from. */
  readonly key: string;
  readonly state: GroupState;
  /** The new log, by instance. */
  readonly values: ReadonlyMap<number, Uint8Array>;
  /** The snapshot before the counters were raised. Null if the restore has renumbered the instances. */
  readonly replayed: Buffer | null;
}

/** A restored store. */
export interface RestoredStore {
  readonly store_id: number;
  readonly groups: readonly RestoredGroup[];
  readonly warnings: readonly string[];
}

/** Restores the Paxos groups of the replica set `id` as the store `store_id`. The series must end at the mark. */
export async function restoreStore(series: Series, mark: Mark, id: number, store_id: number): Promise<RestoredStore> {
  const imageOf = (key: string): GroupImage => {
    const [stored, marked] = [series.get(key), mark.groups.find((each) => keyOfGroup(each) === key)];
    assert(stored !== undefined && marked !== undefined, 'the series and the mark have the Paxos group');
    const values = (async function* () {
      yield* stored.values;
    })();
    return { group: marked.group, checkpoint: stored.checkpoint, values, additions_after: marked.first_cut.instance };
  };
  const keys = mark.groups.filter((each) => each.id === id).map(keyOfGroup);
  const identity = { cluster: 'restored', replica: 1, groups: keys.length };
  const target = { data_dir: '', cluster_id: CLUSTER_ID, identity, replicas: [], voters: 1 };
  const rebuilder = new Rebuilder({ ...target, service: 'store', id: store_id, engine: 'auto' });
  if (id !== CATALOG_STORE)
    await rebuilder.rebuild({ ...imageOf(keyOfGroup({ id: CATALOG_STORE, group: 0 })), other_store: identity });
  const store = new StoreStateMachine(keys.length);
  const machine = new LeveledStateMachine(store, keys.length, FEATURE_LEVEL_MAX);
  const groups: RestoredGroup[] = [];
  for (const [group, key] of keys.entries()) {
    const [image, values] = [imageOf(key), new Map<number, Uint8Array>()];
    let replayed: Buffer | null = null;
    const onReplayed = (state: GroupState): void => {
      if (image.checkpoint?.first_needed !== 1) replayed = Buffer.concat(encodeSnapshot(state));
    };
    const rebuilt = await rebuilder.rebuild({ ...image, onReplayed }, (at, value) => void values.set(at, value));
    assert(rebuilt !== null, 'the Paxos group belongs to the store');
    for (const instance of values.keys()) if (instance < rebuilt.first_retained) values.delete(instance);
    machine.restore(group, Buffer.concat(rebuilt.state), Buffer.concat(rebuilt.retention));
    machine.restored(group);
    groups.push({ key, state: store.group(group), values, replayed });
  }
  return { store_id, groups, warnings: rebuilder.finish().warnings };
}
