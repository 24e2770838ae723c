/**
 * This folder parses, validates and reloads the configuration files; docs/from-files/configuration.md describes them.
 * This file loads the global file together with the five files that it names for each topic.
 */

import { nearestName } from '../common/options/nearest.js';
import { checkSharedEndpoints, checkTopic } from './check_topic.js';
import type { Field } from './fields.js';
import { type ConfigLocation, configError, type LoadOptions, type Reporter, reporterOf } from './report.js';
import {
  CONSUMER_CONFIG,
  GLOBAL_CONFIG,
  LOCK_CONFIG,
  SCHEDULER_CONFIG,
  STORE_CONFIG,
  TOPIC_CONFIG,
  type TopicInfo,
} from './schema.js';
import { parseJson } from './syntax/json_file.js';
import { readTextFile } from './syntax/text_file.js';
import { firstById, TopicConfig, type TopicFiles } from './topic.js';

export type { LoadOptions } from './report.js';
export type { ConsumerConfig, LockConfig, SchedulerConfig, StoreConfig, TopicInfo } from './schema.js';
export type { TopicFiles } from './topic.js';

/** The immutable configuration of all topics. */
export class GlobalConfig {
  readonly file: string;
  readonly topics: readonly TopicFiles[];
  /** The contents of all files that were read, by their paths as written. */
  readonly texts: ReadonlyMap<string, string>;
  readonly #by_name: ReadonlyMap<string, TopicFiles>;
  readonly #by_id: ReadonlyMap<number, TopicFiles>;

  constructor(file: string, topics: readonly TopicFiles[], texts: ReadonlyMap<string, string>) {
    this.file = file;
    this.texts = texts;
    this.topics = topics;
    this.#by_name = new Map(topics.map((topic) => [topic.info.topic_name, topic]));
    this.#by_id = new Map(topics.map((topic) => [topic.info.topic_id, topic]));
  }

  topicByName(name: string): TopicFiles | undefined {
    return this.#by_name.get(name);
  }

  topicById(topic_id: number): TopicFiles | undefined {
    return this.#by_id.get(topic_id);
  }

  /** Returns the topic called `name`. Throws PhxError CONFIG, pointing to `at`, if there is none. */
  requireTopic(name: string, at: ConfigLocation): TopicFiles {
    const topic = this.#by_name.get(name);
    if (topic !== undefined) return topic;
    const nearest = nearestName(name, this.#by_name.keys());
    const hint = nearest === undefined ? '' : ` (did you mean ${nearest}?)`;
    throw configError(at, `there is no topic ${JSON.stringify(name)}${hint}`, `add it to ${this.file} or name another`);
  }
}

/**
 * Loads the global file and all files that it names. Paths are relative to `base`, which defaults to the working
 * directory. Throws PhxError CONFIG with the message `file: key: problem; remedy`.
 */
export function loadGlobalConfig(path: string, options: LoadOptions = {}): GlobalConfig {
  return readGlobalConfig(path, options, reporterOf(options));
}

/** Like `loadGlobalConfig`, with the caller's reporter. Unreadable parts are omitted or take their defaults. */
export function readGlobalConfig(
  path: string,
  { base, texts: given }: Pick<LoadOptions, 'base' | 'texts'>,
  report: Reporter,
): GlobalConfig {
  const texts = new Map<string, string>();
  const read: ReadFile = (name, schema, named_at) => {
    const text = given?.get(name) ?? readTextFile(name, base, report, named_at);
    if (text === null) return null;
    texts.set(name, text);
    const value = parseJson(text, name, report);
    return value === undefined ? null : schema.read(value, { file: name, key: '', report });
  };
  const file = read(path, GLOBAL_CONFIG);
  const infos = file?.topic_infos ?? [];
  const at = { file: path, key: 'topic_infos' };
  if (file !== null && infos.length === 0) report.error(at, 'has no topic', 'add one');
  const by_id = firstById(infos, (info) => info.topic_id, at, report);
  const names = new Set<string>();
  const topics: TopicFiles[] = [];
  for (const [i, info] of infos.entries()) {
    if (by_id.get(info.topic_id) !== info) continue;
    const key = `topic_infos[${i}]`;
    if (names.has(info.topic_name)) {
      const location = { file: path, key: `${key}.topic_name` };
      const problem = `${JSON.stringify(info.topic_name)} is given twice`;
      report.strictError(location, problem, 'give each topic a name of its own');
      continue;
    }
    names.add(info.topic_name);
    const topic = readTopic(info, { file: path, key }, read, report);
    if (topic !== null) topics.push(topic);
  }
  checkSharedEndpoints(topics, report);
  return new GlobalConfig(path, topics, texts);
}

/**
 * Parses a file. Returns null if that failed and the reporter did not throw. `named_at` is the key that names the file.
 */
type ReadFile = <T>(file: string, schema: Field<T>, named_at?: ConfigLocation) => T | null;

function readTopic(info: TopicInfo, at: ConfigLocation, read: ReadFile, report: Reporter): TopicFiles | null {
  /** Also returns null if the path is empty. */
  const readNamed = <T>(key: `${string}_config_path` & keyof TopicInfo, schema: Field<T>): T | null =>
    info[key] === '' ? null : read(info[key], schema, { file: at.file, key: `${at.key}.${key}` });
  const topic_file = readNamed('topic_config_path', TOPIC_CONFIG);
  if (topic_file === null) return null;
  const topic_at = { file: info.topic_config_path, key: '' };
  if (topic_file.topic.topic_id !== info.topic_id) {
    const problem = `is ${topic_file.topic.topic_id}, but ${at.file} says ${info.topic_id}`;
    report.error({ ...topic_at, key: 'topic.topic_id' }, problem, 'make the two equal');
  }
  const topic = new TopicConfig(topic_file, topic_at, report);
  const stores = readNamed('store_config_path', STORE_CONFIG);
  const consumers = readNamed('consumer_config_path', CONSUMER_CONFIG);
  const scheduler = readNamed('scheduler_config_path', SCHEDULER_CONFIG);
  const locks = readNamed('lock_config_path', LOCK_CONFIG);
  const stores_at = { file: info.store_config_path, key: 'stores' };
  const locks_at = { file: info.lock_config_path, key: 'locks' };
  const files: TopicFiles = {
    info,
    topic,
    stores: [...firstById(stores?.stores ?? [], (store) => store.store_id, stores_at, report).values()],
    consumers: consumers?.consumers ?? [],
    scheduler: scheduler?.scheduler ?? { addrs: [] },
    locks: [...firstById(locks?.locks ?? [], (lock) => lock.lock_id, locks_at, report).values()],
  };
  checkTopic(files, report);
  return files;
}
