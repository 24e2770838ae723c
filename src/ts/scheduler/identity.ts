/** Derives from the configuration how a topic's schedulers choose their leader. */

import { formatAddress } from '../common/net/address.js';
import type { TopicFiles } from '../config/global_config.js';
import { configError } from '../config/report.js';
import { isScheduler, ownScheduler } from '../config/server/own_address.js';
import type { SchedulerConf } from '../config/server/server_conf.js';
import { namedScheduler } from '../config/topic.js';
import type { LeaderRule } from './leadership.js';

/**
 * Returns whether the leader is fixed by the configuration or elected through a lock. Throws PhxError CONFIG if the
 * configuration does not list this scheduler, or gives no way to choose a leader.
 */
export function leaderRule(files: TopicFiles, conf: SchedulerConf): LeaderRule {
  const { info, topic, scheduler, locks } = files;
  const { bind_ip, port } = conf.server;
  ownScheduler(files, { ip: bind_ip, port }, conf.file);
  const { scheduler_lock_key, scheduler_lock_lease_time_s } = topic.topic;
  const named = namedScheduler(files);
  if (named !== null && !isScheduler(files, named)) {
    const location = { file: info.topic_config_path, key: 'topic.scheduler_master_ip' };
    throw configError(
      location,
      `${formatAddress(named.ip, named.port)} is not a scheduler of the topic`,
      'name a listed scheduler, or remove the key',
    );
  }
  if (named !== null) return { kind: 'fixed', leads: bind_ip === named.ip && port === named.port };
  if (locks.length > 0) {
    return { kind: 'elected', key: scheduler_lock_key, lease_ms: scheduler_lock_lease_time_s * 1_000 };
  }
  if (scheduler.addrs.length === 1) return { kind: 'fixed', leads: true };
  const location = { file: info.scheduler_config_path, key: 'scheduler.addrs' };
  const problem = `lists ${scheduler.addrs.length} schedulers, but the topic has no lock servers to elect a leader`;
  throw configError(location, problem, 'list lock servers, or only one scheduler');
}
