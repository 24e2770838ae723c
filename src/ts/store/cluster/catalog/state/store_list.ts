/**
 * The replicated store list of `phxqueue serve`. A change of it is also a change of the catalog, so no queue can get a
 * partition in a store between the check that the store is empty and its removal.
 *
 *   command               kind 90 | version 1 | based_on u64 | restored store u32 | a StoreList as JSON
 *   section "store_list"  a StoreList as JSON
 */

import { PhxError } from '../../../../errors.js';
import { encodeJson } from '../../../../protocol/member_list.js';
import { EntryState } from '../../../../protocol/queues/methods.js';
import { CATALOG_STORE, INITIAL_STORE_LIST, isStoreList, type StoreList } from '../../../../protocol/store_list.js';
import type { Feature } from '../../../host/state/feature.js';
import { levelOf } from '../../../queue/stored_levels.js';
import type { Catalog } from './state.js';

export const STORE_LIST_KIND = 90;
const VERSION = 1;
const HEADER_BYTES = 14;

/** A change of the store list. */
export interface StoreListChange {
  /** The change has no effect unless the catalog is still at this version. */
  readonly based_on: number;
  readonly list: StoreList;
  /** A store that may differ from the others in recent queues and groups, which are then installed again. 0 for none. */
  readonly restored_store: number;
}

/** The command that makes a {@link StoreListChange}. */
export type StoreListCommand = StoreListChange & { readonly kind: typeof STORE_LIST_KIND };

/** Registers the command, whose result is whether it took effect, and the snapshot section. */
export const STORE_LIST_FEATURE: Feature<{ store_list: { list: StoreList } }, StoreListCommand, { catalog: Catalog }> =
  {
    level: levelOf('several_stores'),
    commands: [
      {
        kind: STORE_LIST_KIND,
        versions: [VERSION],
        validate: (bytes) =>
          parse(bytes.subarray(HEADER_BYTES)) === null ? 'the STORE_LIST command has no list' : null,
        decode: (bytes) => ({
          kind: STORE_LIST_KIND,
          based_on: Number(bytes.readBigUInt64LE(2)),
          restored_store: bytes.readUInt32LE(10),
          list: JSON.parse(bytes.subarray(HEADER_BYTES).toString()),
        }),
        apply: ({ based_on, list, restored_store }, { features: { catalog, store_list } }) => {
          if (based_on !== catalog.version) return false;
          catalog.version += 1;
          store_list.list = list;
          installAgain(catalog, restored_store);
          return true;
        },
      },
    ],
    sections: {
      store_list: ({ features: { store_list } }) =>
        store_list.list.version === 0 ? [] : [encodeJson(store_list.list)],
    },
    decode: (sections) => {
      const section = sections.get('store_list');
      const list = section === undefined ? INITIAL_STORE_LIST : parse(section);
      if (list === null) throw new PhxError('LOG_CORRUPT', 'the store list in a snapshot is malformed');
      return { list };
    },
  };

/** Encodes the command. */
export function encodeStoreListCommand({ based_on, list, restored_store }: StoreListChange): Uint8Array[] {
  const header = Buffer.alloc(HEADER_BYTES);
  header.set([STORE_LIST_KIND, VERSION]);
  header.writeBigUInt64LE(BigInt(based_on), 2);
  header.writeUInt32LE(restored_store, 10);
  return [header, encodeJson(list)];
}

/** The catalog's master installs every entry that is not ready. A restored catalog may differ from any store. */
function installAgain(catalog: Catalog, store: number): void {
  if (store === 0) return;
  for (const entry of catalog.entries()) {
    const may_differ = store === CATALOG_STORE || entry.partitions.some(({ store_id }) => store_id === store);
    if (entry.state !== EntryState.READY || !may_differ) continue;
    const queue = { ...entry, state: EntryState.UPDATING };
    catalog.apply({ based_on: catalog.version, queue, remove: false, key_change: undefined });
  }
}

function parse(bytes: Uint8Array): StoreList | null {
  try {
    const value: unknown = JSON.parse(Buffer.from(bytes).toString());
    return isStoreList(value) ? value : null;
  } catch {
    return null;
  }
}
