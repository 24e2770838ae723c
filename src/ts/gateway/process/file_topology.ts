/** Reads the stores of one topic from the configuration files, and follows their changes. */
import type { Logger } from '../../common/diagnostics/logger.js';
import { type GlobalConfig, loadGlobalConfig, type TopicFiles } from '../../config/global_config.js';
import { configError } from '../../config/report.js';
import { ConfigWatch } from '../../config/watch.js';
import type { Topology } from '../../store_client/queues/connection/connection.js';
import type { PubFiles } from '../api/sending/pub_sender.js';

/** Selects a topic. Paths are relative to the working directory. */
export interface FileSettings {
  readonly global_config_path: string;
  /** @default the only topic */
  readonly topic?: string | undefined;
}

/** A topology that follows the files. */
export interface FileTopology {
  readonly topology: () => Topology;
  readonly pubs: PubFiles;
  close(): void;
}

/** Loads the files, and throws PhxError CONFIG if they are invalid. Later invalid changes are logged and ignored. */
export function watchFileTopology({ global_config_path, topic }: FileSettings, logger: Logger): FileTopology {
  const config = loadGlobalConfig(global_config_path, { onWarning: (line) => logger.warn(line) });
  let files = selectTopic(config, topic);
  const { topic_name } = files.info;
  const accept = (changed: GlobalConfig): void => {
    files = selectTopic(changed, topic_name);
  };
  const watch = new ConfigWatch({ config, accept, logger });
  return {
    topology: () => ({ topic_id: files.info.topic_id, stores: files.stores }),
    pubs: { global_config_path, topic: topic_name },
    close: () => watch.close(),
  };
}

function selectTopic(config: GlobalConfig, name: string | undefined): TopicFiles {
  const at = { file: config.file, key: 'topic_infos' };
  const [first, second] = name === undefined ? config.topics : [config.requireTopic(name, at)];
  if (first === undefined || second !== undefined) {
    const names = config.topics.map(({ info }) => info.topic_name).join(', ');
    throw configError(at, `has the topics ${names}`, 'select one with --topic');
  }
  return first;
}
