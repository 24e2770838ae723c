/** The configuration of a running replica: what was loaded last, with the replica in the place that it began in. */
import type { Logger } from '../common/logger.js';
import type { GlobalConfig, TopicFiles } from '../config/global_config.js';
import type { Topic } from '../config/schema.js';
import { type ConfigState, ConfigWatch } from '../config/watch.js';
import { PhxError } from '../errors.js';
import { checkReplicaCount } from '../paxos/core/member_ids.js';
import type { Replica } from '../paxos/replicated_log.js';
import type { ServerAddress } from './leadership/mastership.js';

type Own = { readonly ip: string; readonly port: number };

/** Replicas that belong together: a store, or a lock. */
interface ReplicaSet {
  readonly addrs: readonly ServerAddress[];
}

/** The replica sets of one service, as the files of a topic list them. */
export interface ListedSets<Listed extends ReplicaSet> {
  /** What one of them is called. */
  readonly noun: string;
  readonly of: (files: TopicFiles) => readonly Listed[];
  readonly idOf: (set: Listed) => number;
  /** The file that lists them, and the key in it. */
  readonly keyPathOf: (files: TopicFiles) => string;
  /** The files with other sets. */
  readonly put: (files: TopicFiles, sets: readonly Listed[]) => TopicFiles;
}

export interface ReplicaConfigurationOptions<Listed extends ReplicaSet> {
  /** What the replica starts with. */
  readonly global: GlobalConfig;
  readonly files: TopicFiles;
  /** Its own address, as the files list it. */
  readonly own: Own;
  readonly sets: ListedSets<Listed>;
  /** Keys whose changes need a restart, given the topic as it was at the start. */
  readonly fixedKeys: (fresh: Topic, started: Topic) => readonly (keyof Topic)[];
  readonly logger: Logger;
  /** A changed configuration is at work. */
  readonly onChange: () => void;
}

/** See the head of this file. */
export class ReplicaConfiguration<Listed extends ReplicaSet> {
  readonly #options: ReplicaConfigurationOptions<Listed>;
  readonly #watch: ConfigWatch;
  #files: TopicFiles;
  /** The set as it was listed last with this replica in its place. */
  #set: Listed | null;
  /** The newest files list its set without this replica. */
  #left_out = false;
  /** What was said to need a restart. */
  #said = '';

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

  /** The replica set that it belongs to; null if the files did not list it when it began. */
  get set(): Listed | null {
    return this.#set;
  }

  /** Whether clients find this replica in the newest files: one that was left out is not to lead. */
  get is_listed(): boolean {
    return !this.#left_out;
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
      const what = `topic_infos: ${topic}, which this ${sets.noun} serves, is not there any more`;
      throw new PhxError('CONFIG', `${config.file}: ${what}; put it back, or stop the ${sets.noun}`);
    }
    const unchangeable = this.#needsRestart(fresh);
    // What was said before is no news; what has gone back to what runs is.
    if (unchangeable.join() !== this.#said) for (const line of unchangeable) logger.warn(`${line}: needs a restart`);
    this.#said = unchangeable.join();
    const left_out = this.#isLeftOut(fresh);
    const files = this.#withOwnPlace(fresh);
    const set = this.#find(files);
    checkReplicaCount(set?.addrs.length ?? 0);
    this.#left_out = left_out;
    this.#files = files;
    this.#set = set;
    onChange();
  }

  /** Files without any of the replicas are a mistake, or of a time to come; without one of them they mean that one. */
  #isLeftOut(fresh: TopicFiles): boolean {
    const running = this.#set;
    const listed = (running === null ? undefined : this.#listed(fresh, running))?.addrs ?? [];
    const isListed = ({ ip, port }: Own): boolean => listed.some((addr) => addr.ip === ip && addr.port === port);
    return !isListed(this.#options.own) && running?.addrs.some(isListed) === true;
  }

  #needsRestart(fresh: TopicFiles): string[] {
    const { files: started, fixedKeys, own, sets } = this.#options;
    const [now, then] = [fresh.topic.topic, started.topic.topic];
    const path = fresh.info.topic_config_path;
    const lines = fixedKeys(now, then).map(
      (key) => `${path}: topic.${key}: ${now[key] ?? 'no value'} instead of ${then[key] ?? 'no value'}`,
    );
    if (this.#set !== null && !this.#keepsPlace(fresh, this.#set)) {
      const what = `${own.ip}:${own.port} is not at its place of ${sets.noun} ${sets.idOf(this.#set)} any more`;
      lines.push(`${sets.keyPathOf(fresh)}: ${what}; its replicas stay as they were`);
    }
    return lines;
  }

  #find(files: TopicFiles): Listed | null {
    return this.#options.sets.of(files).find((set) => this.#placeIn(set) >= 0) ?? null;
  }

  /** Where this replica is in the list of a set, -1 if nowhere: that is its number. */
  #placeIn(set: Listed | undefined): number {
    const { ip, port } = this.#options.own;
    return set?.addrs.findIndex((addr) => addr.ip === ip && addr.port === port) ?? -1;
  }

  /** Whether the files list this replica where it was: other replicas may come, go and move. */
  #keepsPlace(files: TopicFiles, running: Listed): boolean {
    return this.#placeIn(this.#listed(files, running)) === this.#placeIn(running);
  }

  #listed(files: TopicFiles, running: Listed): Listed | undefined {
    const { sets } = this.#options;
    return sets.of(files).find((set) => sets.idOf(set) === sets.idOf(running));
  }

  /** The files with the replicas as they were, where they do not list this replica at its place. */
  #withOwnPlace(files: TopicFiles): TopicFiles {
    const { sets } = this.#options;
    const running = this.#set;
    if (running === null || this.#keepsPlace(files, running)) return files;
    const others = sets.of(files).filter((set) => sets.idOf(set) !== sets.idOf(running));
    const listed = this.#listed(files, running) ?? running;
    // Its own address finds the set that it began with first, whatever other one lists it now.
    return sets.put(files, [{ ...listed, addrs: running.addrs }, ...others]);
  }
}

/** The replicas of a set: the number of each is its place in the list. */
export function replicasOf({ addrs }: ReplicaSet): readonly Replica[] {
  return addrs.map((addr, i) => ({ id: i + 1, host: addr.ip, paxos_port: addr.paxos_port }));
}
