import type { LeveledFeature } from '../../../../common/queue_api/feature_levels.js';
import type { GroupEntry, QueueEntry } from '../../../../protocol/messages.js';
import { EntryState } from '../../../../protocol/queues/methods.js';
import { withoutCredentials } from '../../../../protocol/queues/push.js';
import { DEFAULT_SETTINGS, pubIdOfName, settingsOf, withStableKeys } from '../../../../protocol/queues/settings.js';
import type { PubView } from '../../../host/config/queue_view.js';
import type { QueueContext } from '../../../host/context.js';
import { smallest } from '../../../shared/smallest.js';
import { CATALOG_GROUP } from '../state/feature.js';
import type { Catalog } from '../state/state.js';

/**
 * Looks up queues by name in both the catalog and the files. A pub has a catalog entry only while it has lease groups,
 * and otherwise gets a made-up one. If a named queue has the name that the files give a pub, the named queue wins.
 */
export class Directory {
  readonly catalog: Catalog;
  /** Whether the catalog's Paxos group has a feature. */
  readonly hasFeature: (feature: LeveledFeature) => boolean;
  readonly #pubs: readonly PubView[];

  constructor(catalog: Catalog, pubs: readonly PubView[], hasFeature: Directory['hasFeature'] = () => true) {
    this.hasFeature = hasFeature;
    this.catalog = catalog;
    this.#pubs = pubs;
  }

  /** The stored entry for a name, in any state. */
  stored(name: string): QueueEntry | undefined {
    const pub = this.#pubNamed(name);
    return this.catalog.get(name) ?? (pub === undefined ? undefined : this.catalog.get(`pub-${pub.pub_id}`));
  }

  /** The queue with this name, including one that is still being created, but not one that is being deleted. */
  find(name: string): QueueEntry | undefined {
    const entry = this.stored(name);
    if (entry !== undefined && entry.state !== EntryState.DELETING) return entry;
    const pub = this.#pubNamed(name);
    return pub === undefined ? undefined : entryOfPub(pub);
  }

  /** Like `find`, but returns the queue as clients see it. They do not see a queue before it is installed. */
  show(name: string): QueueEntry | undefined {
    const entry = this.find(name);
    return entry === undefined || entry.state === EntryState.CREATING ? undefined : this.describe(entry);
  }

  /** The first names after `after` of the queues that `show` returns, sorted. */
  names(after = '', count = Number.POSITIVE_INFINITY): string[] {
    const names = [...new Set(this.#pubs.flatMap(({ pub_id }) => this.show(`pub-${pub_id}`)?.name ?? []))];
    for (const entry of this.catalog.entries()) {
      const is_shown = entry.state !== EntryState.CREATING && entry.state !== EntryState.DELETING;
      if (is_shown && this.pubOf(entry) === undefined) names.push(entry.name);
    }
    return smallest(
      names.filter((name) => name > after),
      count,
    );
  }

  pubOf({ pub_id }: QueueEntry): PubView | undefined {
    return this.#pubs.find((pub) => pub.pub_id === pub_id);
  }

  /** An entry as clients see it. It has no credentials of push, and a pub has its name and cursor groups from the files. */
  describe(entry: QueueEntry): QueueEntry {
    const described = this.#withFiles(entry);
    // Partitions turn stable keys on by themselves, whatever the entry says.
    return this.hasFeature('stable_keys_everywhere') ? withStableKeys(described) : described;
  }

  #withFiles(entry: QueueEntry): QueueEntry {
    const pub = this.pubOf(entry);
    if (pub === undefined) return withoutCredentials(entry);
    const has_name = this.#pubNamed(pub.name) === pub && this.catalog.get(pub.name) === undefined;
    const groups = [...pub.consumer_group_ids.map(cursorGroup), ...entry.groups];
    const settings = { ...settingsOf(entry), partitions: entry.partitions.length };
    return { ...entry, name: has_name ? pub.name : entry.name, groups, settings };
  }

  #pubNamed(name: string): PubView | undefined {
    if (name === '') return undefined;
    const pub_id = pubIdOfName(name);
    return this.#pubs.find((pub) => pub.pub_id === pub_id || pub.name === name);
  }
}

/** The directory of a store, for its catalog or for a draft of it. */
export function directoryOf(context: QueueContext, catalog: Catalog): Directory {
  return new Directory(catalog, context.options.view().pubs, (feature) => context.hasFeature(CATALOG_GROUP, feature));
}

function cursorGroup(group_id: number): GroupEntry {
  const name = `group-${group_id}`;
  return {
    group_id,
    name,
    starts_at_latest: false,
    paused: false,
    overrides: undefined,
    uses_cursors: true,
    push: undefined,
    kinds: [],
    resume_count: 0,
  };
}

function entryOfPub({ pub_id, partitions }: PubView): QueueEntry {
  return { ...blankEntry(`pub-${pub_id}`), pub_id, partitions: [...partitions] };
}

/** An entry with default settings, and without id, groups or partitions. */
export function blankEntry(name: string): QueueEntry {
  return {
    queue_uid: 0,
    name,
    version: 0,
    state: EntryState.READY,
    settings: DEFAULT_SETTINGS,
    groups: [],
    last_group_id: 0,
    partitions: [],
    moved: [],
    is_sealed: false,
    pub_id: 0,
    nonce: 0,
    cluster_id: 0,
    created_at_ms: 0,
    updated_at_ms: 0,
  };
}
