/** Keeps a running node's cluster map current, by exchanging it with other nodes. */

import { randomInt } from 'node:crypto';
import { every, type Periodic } from '../common/time/periodic.js';
import {
  type ClusterMap,
  digestOfMap,
  isClusterMap,
  isWorthSharing,
  mapOfList,
  mapsOfReply,
  mergeMaps,
  replicaSetOf,
  usualContacts,
} from '../protocol/cluster_map.js';
import type { MemberList, MemberListReply, MemberListRequest } from '../protocol/member_list.js';
import { STORE_DOWN_AFTER_MS } from '../protocol/store_list.js';
import type { RpcClient } from '../rpc/client/client.js';
import { askMember } from '../store_client/operator/member_list.js';
import { mapOfRecord, type NodeRecord } from './data_folder.js';
import { ASK_TIMEOUT_MS } from './discovery.js';

const ROUND_MS = 500;

/** Options of {@link MapExchange}. */
export interface MapExchangeOptions {
  readonly record: NodeRecord;
  /** This node's peer address. */
  readonly self: string;
  /** The addresses from `--join`. They connect a restored store with the other stores. */
  readonly join: readonly string[];
  readonly rpc: Pick<RpcClient, 'call'>;
  /** Called after the map has changed. */
  readonly onMap: (map: ClusterMap) => void;
  /** Called after `down_stores` or `full_stores` has changed. */
  readonly onDownStores: () => void;
  readonly onFatal: (error: unknown) => void;
}

/** The outcome of the latest calls to one node. */
interface Contact {
  readonly reply: MemberListReply | undefined;
  /** When the node was first found not to be ready, or null if it is ready. */
  readonly failing_since_ms: number | null;
  readonly is_down: boolean;
}

/** One node's cluster map. It makes no call while the cluster has never changed its stores. */
export class MapExchange {
  /** The other stores that have lost their majority. The nodes of the first store watch all stores, and the others watch the first. */
  down_stores: readonly number[] = [];
  /** The other stores that refuse sends because of full disks, among those that this node watches. */
  full_stores: readonly number[] = [];
  readonly #options: MapExchangeOptions;
  readonly #store_id: number;
  readonly #contacts = new Map<string, Contact>();
  /** The addresses with a call in flight. A node that hangs therefore delays no other node's news. */
  readonly #calling = new Set<string>();
  readonly #timer: Periodic;
  #map: ClusterMap;
  #digest: string;
  #is_closed = false;

  constructor(options: MapExchangeOptions) {
    this.#options = options;
    this.#store_id = replicaSetOf(options.record.list).store_id;
    this.#map = mapOfRecord(options.record);
    this.#digest = digestOfMap(this.#map);
    this.#timer = every(ROUND_MS, () => this.#round());
  }

  get map(): ClusterMap {
    return this.#map;
  }

  /** Returns the reply to the latest call to a node, if there was one. */
  replyOf(address: string): MemberListReply | undefined {
    return this.#contacts.get(address)?.reply;
  }

  /** Takes over the newer parts of a map. */
  learn(map: ClusterMap): void {
    this.#update(mergeMaps(this.#map, map));
  }

  /** Takes over this node's own member list, which may be the repair of a damaged list with the same version. */
  learnOwnList(list: MemberList): void {
    this.#map = mergeMaps(mapOfList(list), this.#map);
    this.#update(this.#map);
  }

  /** Handles the map in a request of `MemberList`, and returns the fields that the reply has about it. */
  answer({ list, digest, map }: MemberListRequest): Pick<MemberListReply, 'digest' | 'map'> {
    if (isClusterMap(map)) this.learn(map);
    if (list !== undefined || !isWorthSharing(this.#map)) return {};
    return digest === this.#digest ? { digest } : { digest: this.#digest, map: this.#map };
  }

  close(): void {
    this.#is_closed = true;
    this.#timer.stop();
  }

  #update(map: ClusterMap): void {
    const digest = digestOfMap(map);
    if (digest === this.#digest || this.#is_closed) return;
    this.#map = map;
    this.#digest = digest;
    this.#options.onMap(map);
  }

  #round(): void {
    if (!isWorthSharing(this.#map)) return;
    const addresses = this.#addressesToCall();
    for (const address of this.#contacts.keys()) if (!addresses.has(address)) this.#contacts.delete(address);
    for (const address of addresses) {
      if (this.#calling.has(address)) continue;
      this.#calling.add(address);
      this.#exchange(address)
        .catch(this.#options.onFatal)
        .finally(() => this.#calling.delete(address));
    }
    this.#updateDownStores();
  }

  #updateDownStores(): void {
    const down_stores = this.#storesWithoutMajority(({ is_down }) => is_down);
    const full_stores = this.#storesWithoutMajority(({ reply }) => reply?.is_full === true);
    if (this.#is_closed || `${down_stores} ${full_stores}` === `${this.down_stores} ${this.full_stores}`) return;
    this.down_stores = down_stores;
    this.full_stores = full_stores;
    this.#options.onDownStores();
  }

  /** The node that is chosen at random spreads changes of members while the first store is down. */
  #addressesToCall(): Set<string> {
    const { self, join } = this.#options;
    const all = this.#map.member_lists.flatMap(({ members }) => members.map(({ address }) => address));
    const called = [...usualContacts(this.#map, this.#store_id), all[randomInt(all.length || 1)] ?? ''];
    return new Set([...called, ...join].filter((address) => address !== '' && address !== self));
  }

  /** The map itself travels only if the digests differ. */
  async #exchange(address: string): Promise<void> {
    const { rpc } = this.#options;
    const reply = await askMember(rpc, address, { digest: this.#digest }, ASK_TIMEOUT_MS);
    const [map] = mapsOfReply(reply);
    const is_foreign = map !== undefined && map.cluster !== this.#map.cluster;
    this.#noteContact(address, is_foreign ? undefined : (reply ?? undefined));
    if (reply === null || is_foreign || this.#is_closed) return;
    if (map !== undefined && reply.digest !== this.#digest) this.learn(map);
    if (reply.digest === this.#digest) return;
    await askMember(rpc, address, { digest: this.#digest, map: this.#map }, ASK_TIMEOUT_MS);
  }

  #noteContact(address: string, reply: MemberListReply | undefined): void {
    const now_ms = performance.now();
    const failing_since_ms = reply?.reason === '' ? null : (this.#contacts.get(address)?.failing_since_ms ?? now_ms);
    const is_down = failing_since_ms !== null && now_ms - failing_since_ms >= STORE_DOWN_AFTER_MS;
    this.#contacts.set(address, { reply, failing_since_ms, is_down });
    // The same reply can activate a new store, which must then get its part of the next queue.
    this.#updateDownStores();
  }

  #storesWithoutMajority(isUnfit: (contact: Contact) => boolean): number[] {
    return this.#map.member_lists.flatMap((list) => {
      const voters = list.members.filter(({ state }) => state === 'member');
      const unfit = voters.flatMap(({ address }) => this.#contacts.get(address) ?? []).filter(isUnfit);
      const { store_id } = replicaSetOf(list);
      return store_id !== this.#store_id && 2 * unfit.length >= voters.length ? [store_id] : [];
    });
  }
}
