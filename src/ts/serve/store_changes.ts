/** Decides the changes of the store list. */

import { isDeepStrictEqual } from 'node:util';
import { FEATURE_LEVEL_MIN } from '../common/queue_api/feature_levels.js';
import { type ClusterMap, listWithAddress, memberListOf, replicaSetOf } from '../protocol/cluster_map.js';
import { type ChangeRefusal, canonicalNodeAddress, hasLevel, type MemberListReply } from '../protocol/member_list.js';
import {
  CATALOG_STORE,
  findListedStore,
  INITIAL_STORE_LIST,
  isSiteName,
  type ListedStore,
  SITE_RULE,
  STORE_SIZES,
  STORES_MAX,
  type StoreChange,
  type StoreList,
  type StoreSettings,
  WEIGHT_DEFAULT,
  WEIGHT_MAX,
} from '../protocol/store_list.js';
import type { StoreListChange } from '../store/cluster/catalog/state/store_list.js';
import { invalidAddress, refused } from './changes.js';

/** The most queues that the refusal of a removal names. */
const NAMED_QUEUES_MAX = 20;

/** Returns the names of the queues that have a partition in a store, except those that are being deleted. */
export type QueuesIn = (store_id: number) => readonly string[];

/**
 * Returns the list after an operator's change, the same list if the change has been made before, or a refusal. `level`
 * is the feature level of the catalog, at which a new store starts.
 */
export function applyStoreChange(
  map: ClusterMap,
  change: StoreChange,
  queuesIn: QueuesIn,
  level = FEATURE_LEVEL_MIN,
): StoreList | ChangeRefusal {
  const { store_list: list } = map;
  if (change.action === 'add') return add(map, change.addresses, change, level);
  if (change.action !== 'update' && change.action !== 'remove') return invalid('the action is unknown');
  const store = findListedStore(list, change.id);
  if (store === undefined) {
    const ids = list.stores.map(({ id }) => id).join(', ');
    return { code: 'not_found', detail: `the cluster has no store ${change.id}, only ${ids}` };
  }
  if (change.action === 'remove') return remove(list, store, queuesIn(store.id));
  const settings = changedSettings(store, change);
  if ('code' in settings) return settings;
  const updated = { ...store, ...settings };
  return isDeepStrictEqual(updated, store) ? list : withStore(list, store, updated);
}

/**
 * Returns the change that the catalog's master makes by itself, or null. It activates a store once all of its nodes are
 * ready at the catalog's feature `level`, and installs the queues again after a store has been restored. `replyOf`
 * returns a node's latest reply. A store that is not active yet follows that level.
 */
export function nextStoreChange(
  map: ClusterMap,
  replyOf: (address: string) => MemberListReply | undefined,
  level = 0,
): Omit<StoreListChange, 'based_on'> | null {
  const { store_list: list } = map;
  for (const store of list.stores) {
    const member_list = memberListOf(map, store.id);
    if (member_list === undefined) continue;
    const { generation } = replicaSetOf(member_list);
    if (generation > (store.generation ?? '')) {
      return { list: withStore(list, store, { ...store, generation }), restored_store: store.id };
    }
    const replies = member_list.members.map(({ address }) => replyOf(address));
    const is_ready = replies.every(
      (reply) => reply?.list?.cluster === member_list.cluster && reply.reason === '' && hasLevel(reply, level),
    );
    if (store.state === 'added' && is_ready) {
      const { addresses: _initial, initial_level: _level, ...rest } = store;
      return { list: withStore(list, store, { ...rest, state: 'active' }), restored_store: 0 };
    }
    if (store.state === 'added' && level > (store.initial_level ?? FEATURE_LEVEL_MIN)) {
      return { list: withStore(list, store, { ...store, initial_level: level }), restored_store: 0 };
    }
  }
  return null;
}

/** Returns the feature level above which an added store must not start, so that its nodes can be rolled back too. */
export function initialLevelOf(map: ClusterMap, store_id: number): number | undefined {
  const store = findListedStore(map.store_list, store_id);
  return store?.state === 'added' ? (store.initial_level ?? FEATURE_LEVEL_MIN) : undefined;
}

/** Returns the list for a cluster that is restored on other machines, which must not call the old addresses. */
export function withoutAddedStores(list: StoreList): StoreList {
  if (list.version === 0) return INITIAL_STORE_LIST;
  const active = list.stores.filter(({ state }) => state === 'active');
  return { ...list, stores: active.map(({ generation: _old, ...store }) => store) };
}

function add(
  map: ClusterMap,
  given: readonly string[],
  wanted: Partial<StoreSettings>,
  initial_level: number,
): StoreList | ChangeRefusal {
  const { store_list: list } = map;
  if (!Array.isArray(given) || !STORE_SIZES.includes(given.length)) {
    return invalid('a new store needs the addresses of one, three or five nodes');
  }
  const addresses: string[] = [];
  for (const text of given) {
    const address = canonicalNodeAddress(String(text));
    if (address === null) return invalidAddress(text);
    if (addresses.includes(address)) return invalid(`${address} is given twice`);
    addresses.push(address);
  }
  addresses.sort();
  const settings = changedSettings({ weight: WEIGHT_DEFAULT, preferred_site: '' }, wanted);
  if ('code' in settings) return settings;
  for (const address of addresses) {
    const member_list = listWithAddress(map, address);
    if (member_list === undefined) continue;
    const { store_id } = replicaSetOf(member_list);
    const store = findListedStore(list, store_id);
    const has_same_nodes = String(member_list.members.map((member) => member.address).sort()) === String(addresses);
    if (store === undefined || store_id === CATALOG_STORE || !has_same_nodes) return inOtherStore(address, store_id);
    const is_same = isDeepStrictEqual({ ...store, ...changedSettings(store, wanted) }, store);
    return is_same
      ? list
      : refused(`these nodes are already store ${store_id}, with other settings: update it instead`);
  }
  if (listWithAddress(map, '') !== undefined) {
    return refused('this node has no peer port: restart it with --self HOST:PORT, then add the store');
  }
  if (list.stores.length >= STORES_MAX) return refused(`a cluster has at most ${STORES_MAX} stores`);
  const added: ListedStore = { id: list.last_id + 1, state: 'added', ...settings, addresses, initial_level };
  return { ...list, version: list.version + 1, last_id: added.id, stores: [...list.stores, added] };
}

function remove(list: StoreList, store: ListedStore, queues: readonly string[]): StoreList | ChangeRefusal {
  if (store.id === CATALOG_STORE) {
    return refused(
      `store ${CATALOG_STORE} holds the catalog and cannot be removed; the weight 0 keeps new queues off it`,
    );
  }
  if (queues.length === 0) return withStore(list, store, null);
  const more = queues.length > NAMED_QUEUES_MAX ? ` and ${queues.length - NAMED_QUEUES_MAX} more` : '';
  const names = queues.toSorted().slice(0, NAMED_QUEUES_MAX).join(', ');
  return refused(
    `store ${store.id} still has partitions of ${names}${more}: drain the store, or delete those queues first`,
  );
}

/** The refusal of an address that another store has. */
export function inOtherStore(address: string, store_id: number): ChangeRefusal {
  return refused(`${address} is already a node of store ${store_id}: each store needs nodes of its own`);
}

function changedSettings(before: StoreSettings, wanted: Partial<StoreSettings>): StoreSettings | ChangeRefusal {
  const { weight = before.weight, preferred_site = before.preferred_site } = wanted;
  if (!Number.isInteger(weight) || weight < 0 || weight > WEIGHT_MAX) {
    return invalid(`weight must be an integer from 0 to ${WEIGHT_MAX}`);
  }
  const is_site = typeof preferred_site === 'string' && (preferred_site === '' || isSiteName(preferred_site));
  return is_site ? { weight, preferred_site } : invalid(`preferred_site ${SITE_RULE}`);
}

function withStore(list: StoreList, { id }: ListedStore, changed: ListedStore | null): StoreList {
  const stores = list.stores.flatMap((store) => (store.id === id ? (changed ?? []) : store));
  return { ...list, version: list.version + 1, stores };
}

function invalid(detail: string): ChangeRefusal {
  return { code: 'invalid_argument', detail };
}
