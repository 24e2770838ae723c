/** Tracks a running replica's configuration across reloads. */
import type { LogFields, Logger } from '../common/diagnostics/logger.js';
import { formatAddress } from '../common/net/address.js';
import type { GlobalConfig, TopicFiles } from '../config/global_config.js';
import type { Topic } from '../config/schema.js';
import { type ConfigState, ConfigWatch } from '../config/watch.js';
import { PhxError } from '../errors.js';
import { checkReplicaCount } from '../paxos/core/member_ids.js';
import type { Replica } from '../paxos/replicated_log.js';
import type { ServerAddress } from './leadership/mastership.js';

type OwnAddress = { readonly ip: string; readonly port: number };

/** The replicas of one store or one lock. */
interface ReplicaSet {
  readonly addrs: readonly ServerAddress[];
}

/** Describes how a topic's configuration lists the replica sets of one service. */
export interface ListedSets<Listed extends ReplicaSet> {
  /** The name of a replica set in messages: "store" or "lock". */
  readonly noun: string;
  readonly setsOf: (files: TopicFiles) => readonly Listed[];
  readonly idOf: (set: Listed) => number;
  /** Returns the file and key that list the sets, for messages. */
  readonly keyPathOf: (files: TopicFiles) => string;
  /** Returns a copy of `files` that lists `sets` instead. */
  readonly put: (files: TopicFiles, sets: readonly Listed[]) => TopicFiles;
}

/** Options of `ReplicaConfiguration`. */
export interface ReplicaConfigurationOptions<Listed extends ReplicaSet> {
  /** The configuration at startup. */
  readonly global: GlobalConfig;
  readonly files: TopicFiles;
  /** This replica's client address, as the files list it. */
  readonly own: OwnAddress;
  readonly sets: ListedSets<Listed>;
  /** Returns the changed keys that take effect only after a restart. */
  readonly fixedKeys: (fresh: Topic, started: Topic) => readonly (keyof Topic)[];
  readonly logger: Logger;
  /** Called after a changed configuration has been applied. */
  readonly onChange: () => void;
}

/**
 * Holds the last accepted configuration. A replica's number is its position in the address list and cannot change while
 * the replica runs, so the previous address list stays in effect if a reload moves or removes this replica.
 */
export class ReplicaConfiguration<Listed extends ReplicaSet> {
  readonly #options: ReplicaConfigurationOptions<Listed>;
  readonly #watch: ConfigWatch;
  #files: TopicFiles;
  /** The last version of the replica set that listed this replica under its current number. */
  #set: Listed | null;
  /** True if the newest files list the set without this replica. */
  #is_removed = false;
  /** The last "needs a restart" warnings, serialized. */
  #warned = '';

  constructor(options: ReplicaConfigurationOptions<Listed>) {
    const { global, files, logger } = options;
    this.#options = options;
    this.#files = files;
    this.#set = this.#find(files);
    this.#watch = new ConfigWatch({
      config: global,
      accept: (config) => this.#accept(config),
      logger,
    });
  }

  get files(): TopicFiles {
    return this.#files;
  }

  get topic(): Topic {
    return this.#files.topic.topic;
  }

  /** This replica's set, or null if the files did not list the replica at startup. */
  get set(): Listed | null {
    return this.#set;
  }

  /** False if the newest files removed this replica. Clients cannot find it then, so it must not lead. */
  get is_listed(): boolean {
    return !this.#is_removed;
  }

  get replicas(): readonly Replica[] {
    return this.#set === null ? [] : replicasOf(this.#set);
  }

  get state(): ConfigState {
    return this.#watch.state;
  }

  close(): void {
    this.#watch.close();
  }

  #accept(config: GlobalConfig): void {
    const { info } = this.#files;
    const { sets, logger, onChange } = this.#options;
    const fresh = config.topicByName(info.topic_name);
    if (fresh === undefined || fresh.info.topic_id !== info.topic_id) {
      const topic = `topic ${info.topic_id} "${info.topic_name}"`;
      const problem = `topic_infos: ${topic}, which this ${sets.noun} serves, is missing`;
      throw new PhxError('CONFIG', `${config.file}: ${problem}; restore it, or stop the ${sets.noun}`);
    }
    const pending = this.#changesNeedingRestart(fresh);
    // Warn again only if the list of pending changes differs from the last one.
    const serialized = pending.map((fields) => Object.values(fields)).join();
    if (serialized !== this.#warned)
      for (const fields of pending) logger.warn(fields, 'configuration change needs a restart');
    this.#warned = serialized;
    const is_removed = this.#isRemoved(fresh);
    const files = this.#withOwnNumber(fresh);
    // A running replica stays in its set, even if another set lists its address too.
    const set = this.#set === null ? this.#find(files) : (this.#listed(files, this.#set) ?? null);
    checkReplicaCount(set?.addrs.length ?? 0);
    this.#is_removed = is_removed;
    this.#files = files;
    this.#set = set;
    onChange();
  }

  /**
   * A replica counts as removed only if one of its current peers is still listed. A list without any of the current
   * replicas is a mistake or describes a future cluster, and must not make every replica stop leading.
   */
  #isRemoved(fresh: TopicFiles): boolean {
    const running = this.#set;
    const listed = (running === null ? undefined : this.#listed(fresh, running))?.addrs ?? [];
    const isListed = ({ ip, port }: OwnAddress): boolean => listed.some((addr) => addr.ip === ip && addr.port === port);
    return !isListed(this.#options.own) && running?.addrs.some(isListed) === true;
  }

  #changesNeedingRestart(fresh: TopicFiles): LogFields[] {
    const { files: started, fixedKeys, own, sets } = this.#options;
    const [configured, running] = [fresh.topic.topic, started.topic.topic];
    const changes = fixedKeys(configured, running).map(
      (key): LogFields => ({
        file: fresh.info.topic_config_path,
        key: `topic.${key}`,
        configured: configured[key] ?? 'unset',
        running: running[key] ?? 'unset',
      }),
    );
    if (this.#set !== null && !this.#keepsNumber(fresh, this.#set)) {
      changes.push({
        key: sets.keyPathOf(fresh),
        [`${sets.noun}_id`]: sets.idOf(this.#set),
        address: formatAddress(own.ip, own.port),
        reason: 'this replica was moved or removed; the previous address list stays in effect',
      });
    }
    return changes;
  }

  #find(files: TopicFiles): Listed | null {
    return this.#options.sets.setsOf(files).find((set) => this.#indexIn(set) >= 0) ?? null;
  }

  /** This replica's index in the set's address list (its replica number minus 1), or -1. */
  #indexIn(set: Listed | undefined): number {
    const { ip, port } = this.#options.own;
    return set?.addrs.findIndex((addr) => addr.ip === ip && addr.port === port) ?? -1;
  }

  /** True if `files` give this replica its current number. Other replicas may be added, removed or moved. */
  #keepsNumber(files: TopicFiles, running: Listed): boolean {
    return this.#indexIn(this.#listed(files, running)) === this.#indexIn(running);
  }

  #listed(files: TopicFiles, running: Listed): Listed | undefined {
    const { sets } = this.#options;
    return sets.setsOf(files).find((set) => sets.idOf(set) === sets.idOf(running));
  }

  /** Returns `files`, with the running address list restored if they move or remove this replica. */
  #withOwnNumber(files: TopicFiles): TopicFiles {
    const { sets } = this.#options;
    const running = this.#set;
    if (running === null || this.#keepsNumber(files, running)) return files;
    const others = sets.setsOf(files).filter((set) => sets.idOf(set) !== sets.idOf(running));
    const listed = this.#listed(files, running) ?? running;
    return sets.put(files, [{ ...listed, addrs: running.addrs }, ...others]);
  }
}

/** Lists the replicas of a set. A replica's number is its position in the address list, starting at 1. */
export function replicasOf({ addrs }: ReplicaSet): readonly Replica[] {
  return addrs.map((addr, i) => ({ id: i + 1, host: addr.ip, paxos_port: addr.paxos_port }));
}
