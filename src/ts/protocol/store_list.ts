/**
 * The stores of a cluster that `phxqueue serve` runs, and the RPC method `ChangeStores`, whose request and reply are
 * JSON.
 */
import type { ChangeRefusal, RememberedChanges } from './member_list.js';
import type { ChangeStamp } from './messages.js';

/** The first store of a cluster. It holds the catalog and the store list, and cannot be removed. */
export const CATALOG_STORE = 1;
/** The most stores in a cluster. Every node of the first store calls every other node twice a second. */
export const STORES_MAX = 64;
/** The numbers of nodes with which a store can be added. */
export const STORE_SIZES: readonly number[] = [1, 3, 5];
/** The weight of a store that is added without one. */
export const WEIGHT_DEFAULT = 100;
/** The highest weight of a store. */
export const WEIGHT_MAX = 1_000_000;
/** A store counts as down once it has not worked for this long, which is longer than a failover. */
export const STORE_DOWN_AFTER_MS = 5_000;
/** `added`: the cluster waits for the store's nodes. `active`: all of them have been ready, so it can get partitions. */
export const STORE_STATES = ['added', 'active'] as const;
/** What {@link isSiteName} checks, as the end of a sentence. */
export const SITE_RULE = 'must have 1 to 63 characters from A-Z, a-z, 0-9, ".", "_" and "-"';

/** The settings of a store that an operator can change. */
export interface StoreSettings {
  /** The store's weight for new partitions, relative to the other stores. */
  readonly weight: number;
  /** The site whose nodes should lead the store's Paxos groups. Empty for none. */
  readonly preferred_site: string;
}

/** One store of a cluster. */
export interface ListedStore extends StoreSettings {
  /** Counts from 1, and is never reused. */
  readonly id: number;
  readonly state: (typeof STORE_STATES)[number];
  /** The initial members, while the store is `added`. Afterwards the store replicates its own member list. */
  readonly addresses?: readonly string[];
  /** The feature level at which the store starts, while it is `added`. Releases before 0.5.0 do not record it. */
  readonly initial_level?: number;
  /** The last restore or recovery of this store that the catalog has caught up with. */
  readonly generation?: string;
}

/** The stores of a cluster. */
export interface StoreList extends RememberedChanges {
  /** Rises with every change. */
  readonly version: number;
  /** The highest store id so far. */
  readonly last_id: number;
  readonly stores: readonly ListedStore[];
}

/** The list of a cluster whose stores have never been changed. It is not stored anywhere. */
export const INITIAL_STORE_LIST: StoreList = {
  version: 0,
  last_id: CATALOG_STORE,
  stores: [{ id: CATALOG_STORE, state: 'active', weight: WEIGHT_DEFAULT, preferred_site: '' }],
};

/** A change of the store list. Repeating it has no further effect. */
export type StoreChange = { readonly stamp?: ChangeStamp } & (
  | ({ readonly action: 'add'; readonly addresses: readonly string[] } & Partial<StoreSettings>)
  | ({ readonly action: 'update'; readonly id: number } & Partial<StoreSettings>)
  | { readonly action: 'remove'; readonly id: number }
);

/** The request of `ChangeStores`. Only the master of the catalog answers, so `read` returns the current list. */
export type StoresRequest = StoreChange | { readonly action: 'read' };

/** The current store list, and the number of partitions in each store that has any, by store id. */
export interface CurrentStores {
  readonly store_list: StoreList;
  readonly partitions: Readonly<Record<number, number>>;
}

/** The reply of `ChangeStores`. */
export type StoresReply = CurrentStores | ChangeRefusal;

/** Whether a text is a valid name for a site. */
export function isSiteName(text: string): boolean {
  return /^[\w.-]{1,63}$/.test(text);
}

/** Returns the store with an id, unless it has been removed or the list is older than the store. */
export function findListedStore({ stores }: StoreList, id: number): ListedStore | undefined {
  return stores.find((store) => store.id === id);
}

/** Returns the ids of the stores that have been removed. */
export function removedStores(list: StoreList): number[] {
  const ids = Array.from({ length: list.last_id }, (_, index) => index + 1);
  return ids.filter((id) => findListedStore(list, id) === undefined);
}

/** Whether a decoded value is a well-formed list. */
export function isStoreList(value: unknown): value is StoreList {
  const { version, last_id, stores } = (value ?? {}) as Partial<StoreList>;
  const has_header = Number.isSafeInteger(version) && Number.isSafeInteger(last_id);
  return has_header && Array.isArray(stores) && stores.every(isListedStore) && stores[0]?.id === CATALOG_STORE;
}

function isListedStore(value: unknown): boolean {
  const { id, state, weight, preferred_site, addresses } = (value ?? {}) as Partial<ListedStore>;
  const has_state = state === 'active' || (state === 'added' && Array.isArray(addresses) && addresses.length > 0);
  return has_state && Number.isSafeInteger(id) && Number.isSafeInteger(weight) && typeof preferred_site === 'string';
}
