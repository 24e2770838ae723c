/** What a scheduler is by its own file and the global configuration: one of a topic's, and how their leader is found. */
import type { TopicFiles } from '../config/global_config.js';
import { configError } from '../config/report.js';
import { isScheduler, ownScheduler } from '../config/server/own_address.js';
import type { SchedulerConf } from '../config/server/server_conf.js';
import { namedScheduler } from '../config/topic.js';
import type { LeaderRule } from './leadership.js';

/** How the leader of the schedulers is found. Throws PhxError CONFIG if this one is not listed, or there is no way. */
export function leaderRule(files: TopicFiles, conf: SchedulerConf): LeaderRule {
  const { info, topic, scheduler, locks } = files;
  const { bind_ip, port } = conf.server;
  ownScheduler(files, { ip: bind_ip, port }, conf.file);
  const { scheduler_lock_key, scheduler_lock_lease_time_s } = topic.topic;
  const named = namedScheduler(files);
  if (named !== null && !isScheduler(files, named)) {
    const place = { file: info.topic_config_path, key: 'topic.scheduler_master_ip' };
    throw configError(
      place,
      `${named.ip}:${named.port} is no scheduler of the topic`,
      'name one that is listed, or none',
    );
  }
  if (named !== null) return { kind: 'fixed', leads: bind_ip === named.ip && port === named.port };
  if (locks.length > 0) {
    return { kind: 'elected', key: scheduler_lock_key, lease_ms: scheduler_lock_lease_time_s * 1_000 };
  }
  if (scheduler.addrs.length === 1) return { kind: 'fixed', leads: true };
  const place = { file: info.scheduler_config_path, key: 'scheduler.addrs' };
  const what = `lists ${scheduler.addrs.length} schedulers, and the topic has no locks that elect one of them`;
  throw configError(place, what, 'list lock servers, or only one scheduler');
}
