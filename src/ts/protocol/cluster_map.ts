/**
 * The cluster map: the store list and the member list of each store, as far as one process knows them. Each part has a
 * version of its own, so any two maps of a cluster can be merged.
 */
import { hash } from 'node:crypto';
import { isMemberList, listOfAddresses, type MemberList, type MemberListReply } from './member_list.js';
import { CATALOG_STORE, INITIAL_STORE_LIST, isStoreList, removedStores, type StoreList } from './store_list.js';

/** What one process knows about the stores of a cluster. */
export interface ClusterMap {
  /** The random id of the cluster. */
  readonly cluster: string;
  readonly store_list: StoreList;
  /** At most one for each store, in the order of the store ids. */
  readonly member_lists: readonly MemberList[];
}

/** The parts of `MemberList.cluster`, which names one replica set. */
export interface ReplicaSetName {
  readonly cluster: string;
  readonly store_id: number;
  /** Empty, unless a restore or a recovery has replaced the store. A later generation sorts after an earlier one. */
  readonly generation: string;
}

/** Returns the value of `MemberList.cluster`. That of the original first store is the id of the cluster. */
export function formatReplicaSet({ cluster, store_id, generation }: ReplicaSetName): string {
  if (generation !== '') return `${cluster}-${store_id}-${generation}`;
  return store_id === CATALOG_STORE ? cluster : `${cluster}-${store_id}`;
}

/** Says which store of which cluster a member list belongs to. */
export function replicaSetOf({ cluster: name }: Pick<MemberList, 'cluster'>): ReplicaSetName {
  const [, cluster = name, store_id = CATALOG_STORE, generation = ''] = /^(\w+)-(\d+)(?:-(\w+))?$/.exec(name) ?? [];
  return { cluster, store_id: Number(store_id), generation };
}

/** Returns the map of a process that knows only one member list. */
export function mapOfList(list: MemberList): ClusterMap {
  return { cluster: replicaSetOf(list).cluster, store_list: INITIAL_STORE_LIST, member_lists: [list] };
}

/** Returns what a reply of `MemberList` says about its cluster: one map, or none if the node belongs to no cluster. */
export function mapsOfReply(reply: MemberListReply | null): ClusterMap[] {
  if (reply?.list == null) return [];
  return [mergeMaps(mapOfList(reply.list), ...(isClusterMap(reply.map) ? [reply.map] : []))];
}

/** Combines the newest parts of the maps. It ignores the maps of other clusters, and `first` wins a tie of members. */
export function mergeMaps(first: ClusterMap, ...others: readonly ClusterMap[]): ClusterMap {
  const { cluster } = first;
  const maps = [first, ...others.filter((map) => map.cluster === cluster)];
  const store_list = maps.map((map) => map.store_list).reduce((one, other) => newerStoreList(one, other));
  const initial = store_list.stores.flatMap(({ id: store_id, addresses }) =>
    addresses === undefined ? [] : listOfAddresses(formatReplicaSet({ cluster, store_id, generation: '' }), addresses),
  );
  const newest = new Map<number, MemberList>();
  for (const list of [...maps.flatMap((map) => map.member_lists), ...initial]) {
    const { store_id } = replicaSetOf(list);
    const known = newest.get(store_id);
    if (known === undefined || isNewerList(list, known)) newest.set(store_id, list);
  }
  for (const store_id of removedStores(store_list)) newest.delete(store_id);
  const member_lists = [...newest].sort(([one], [other]) => one - other).map(([, list]) => list);
  return { cluster, store_list, member_lists };
}

/** Returns the member list of a store, if the map has it. */
export function memberListOf({ member_lists }: ClusterMap, store_id: number): MemberList | undefined {
  return member_lists.find((list) => replicaSetOf(list).store_id === store_id);
}

/** Returns the member list that names an address, if one does. */
export function listWithAddress({ member_lists }: ClusterMap, address: string): MemberList | undefined {
  return member_lists.find(({ members }) => members.some((member) => member.address === address));
}

/** Returns the peer addresses of the nodes of a store, including the nodes that have not joined yet. */
export function addressesOf(map: ClusterMap, store_id: number): string[] {
  return (memberListOf(map, store_id)?.members ?? []).map(({ address }) => address).filter((address) => address !== '');
}

/** Returns the nodes with which a node exchanges its map: all for the first store, and else that store and its own. */
export function usualContacts(map: ClusterMap, store_id: number): string[] {
  const ids = store_id === CATALOG_STORE ? map.store_list.stores.map(({ id }) => id) : [CATALOG_STORE, store_id];
  return ids.flatMap((id) => addressesOf(map, id));
}

/**
 * Whether a map says more than the member list of a cluster's only store. Only then do nodes store and exchange it, so
 * nothing changes for a cluster below feature level 3.
 */
export function isWorthSharing({ cluster, store_list, member_lists }: ClusterMap): boolean {
  return store_list.version > 0 || member_lists.some((list) => list.cluster !== cluster);
}

/** Returns a short text that differs between two maps if one of them has a newer part. */
export function digestOfMap({ store_list, member_lists }: ClusterMap): string {
  const versions = member_lists.map(({ cluster, version }) => [cluster, version]);
  return hash('sha256', JSON.stringify([store_list, versions]), 'base64url').slice(0, 16);
}

/** Whether a decoded value is a well-formed map. */
export function isClusterMap(value: unknown): value is ClusterMap {
  const { cluster, store_list, member_lists } = (value ?? {}) as Partial<ClusterMap>;
  const has_lists = Array.isArray(member_lists) && member_lists.every(isMemberList);
  return typeof cluster === 'string' && isStoreList(store_list) && has_lists;
}

/** Two lists differ at one version only if the first store was restored. Every node must then choose the same one. */
function newerStoreList(one: StoreList, other: StoreList): StoreList {
  if (one === other) return one;
  const lead = other.version - one.version || other.stores.length - one.stores.length;
  return lead > 0 || (lead === 0 && JSON.stringify(other) > JSON.stringify(one)) ? other : one;
}

function isNewerList(list: MemberList, known: MemberList): boolean {
  if (list.cluster === known.cluster) return list.version > known.version;
  return replicaSetOf(list).generation > replicaSetOf(known).generation;
}
