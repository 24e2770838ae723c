/** Loads and reloads the configuration for the client library, and selects a client's topic. */

import { type Logger, lineLogger } from '../common/diagnostics/logger.js';
import { Credentials } from '../common/net/credentials.js';
import type { TlsFiles } from '../common/net/tls_settings.js';
import { type NamesOf, timeoutOption, warnOf } from '../common/options/option_check.js';
import { PhxError } from '../errors.js';
import { CONNECT_TIMEOUT_MS } from '../protocol/limits.js';
import { type GlobalConfig, loadGlobalConfig, type TopicFiles } from './global_config.js';
import { ConfigWatch } from './watch.js';

/** The options that the producer, lock and dead-letter clients share. */
export interface ClientOptions {
  /** Path of the global configuration file. Paths in it are relative to the working directory. */
  readonly global_config_path: string;
  /**
   * Whether the client reloads changed configuration files, which takes a few seconds. If the new files are invalid,
   * the client reports that to `onWarning` and keeps the previous configuration.
   * @default true
   */
  readonly watch_config?: boolean;
  /**
   * The connect timeout in milliseconds; 0 or Infinity disables it.
   * @default starts at 200 and adapts to the round-trip time of each server
   */
  readonly connect_timeout_ms?: number;
  /**
   * The certificate files for servers that use TLS. Changed files apply within a second.
   * @default plain text
   */
  readonly tls?: TlsFiles | undefined;
  /**
   * Receives warnings about the configuration files and the options.
   * @default process.emitWarning
   */
  readonly onWarning?: (line: string) => void;
}

/** The property names of `ClientOptions`. */
export const CLIENT_OPTIONS: NamesOf<ClientOptions> = {
  global_config_path: true,
  watch_config: true,
  connect_timeout_ms: true,
  tls: true,
  onWarning: true,
};

/** Loads the configuration files. Throws PhxError CONFIG. */
export function loadConfig(options: ClientOptions): GlobalConfig {
  return loadGlobalConfig(options.global_config_path, { onWarning: warnOf(options) });
}

/**
 * Selects a client's topic: the topic called `name`, or else the client's `current` topic, or else the only topic.
 * Returns undefined if there are several to choose from. Throws PhxError CONFIG for an unknown name.
 */
export function findTopic(
  config: GlobalConfig,
  name: string | undefined,
  current: TopicFiles | undefined,
  client: string,
): TopicFiles | undefined {
  if (name !== undefined) return config.requireTopic(name, { file: `${client} options`, key: 'topic' });
  const kept = current === undefined ? undefined : config.topicById(current.info.topic_id);
  return kept ?? (config.topics.length === 1 ? config.topics[0] : undefined);
}

/** Like `findTopic`, but throws PhxError CONFIG if there are several topics to choose from. */
export function requireTopic(
  config: GlobalConfig,
  name: string | undefined,
  current: TopicFiles | undefined,
  client: string,
): TopicFiles {
  const topic = findTopic(config, name, current, client);
  if (topic !== undefined) return topic;
  throw new PhxError('CONFIG', `${config.file} has several topics: name one of them in the ${client} option "topic"`);
}

/**
 * Calls `accept` with each changed configuration, unless `watch_config` is false. `accept` throws PhxError to refuse a
 * configuration.
 */
export function watchConfig(
  config: GlobalConfig,
  options: ClientOptions,
  accept: (config: GlobalConfig) => void,
): ConfigWatch | undefined {
  if (options.watch_config === false) return undefined;
  return new ConfigWatch({ config, accept, logger: warningLogger(warnOf(options)) });
}

/** Returns the options of a client's `RpcClient`. Throws PhxError CONFIG if the TLS files are invalid. */
export function connectionOptions(options: ClientOptions): {
  connect_timeout_ms: number | undefined;
  tls: TlsFiles | undefined;
} {
  // JavaScript callers also pass null or false for plain text.
  const tls = options.tls || undefined;
  if (tls !== undefined) Credentials.mutual(tls, warningLogger(warnOf(options)));
  return { connect_timeout_ms: connectTimeoutOf(options), tls };
}

function warningLogger(onWarning: (line: string) => void): Logger {
  return lineLogger((level, line) => (level === 'info' ? undefined : onWarning(line)));
}

/** Reads the option `connect_timeout_ms`. Undefined selects the adaptive timeout. */
function connectTimeoutOf(options: ClientOptions): number | undefined {
  const { connect_timeout_ms } = options;
  if (connect_timeout_ms === undefined) return undefined;
  return timeoutOption('connect_timeout_ms', connect_timeout_ms, CONNECT_TIMEOUT_MS, warnOf(options));
}
