/** Consistency checks across the keys and files of a topic. The schemas check each value on its own. */

import { formatAddress } from '../common/net/address.js';
import { isValidName, pubIdOfName } from '../protocol/queues/settings.js';
import type { ConfigLocation, Reporter } from './report.js';
import { isScheduler } from './server/own_address.js';
import { isUnsetIp, namedScheduler, servesPub, type TopicFiles } from './topic.js';

/** The largest queue id that a C++ store accepts. */
const CPP_QUEUE_ID_MAX = 1999;

/** Reports all inconsistencies in the files of a topic. */
export function checkTopic(files: TopicFiles, report: Reporter): void {
  const topic_at = (key: string): ConfigLocation => ({ file: files.info.topic_config_path, key });
  checkTopicNumbers(files, topic_at, report);
  checkNamedScheduler(files, topic_at, report);
  checkQueueInfos(files, topic_at, report);
  checkPubs(files, topic_at, report);
  checkRules(files, topic_at, report);
  checkStores(files, report);
  checkConsumers(files, report);
  checkEndpoints(files, report);
}

type LocateKey = (key: string) => ConfigLocation;

function checkTopicNumbers({ topic: { topic } }: TopicFiles, at: LocateKey, report: Reporter): void {
  for (const [key, value] of [
    ['store_paxos_log_sync', topic.store_paxos_log_sync],
    ['lock_paxos_log_sync', topic.lock_paxos_log_sync],
  ] as const) {
    const fix = 'remove it; only UnsafeNoSync in a server file disables syncing';
    if (value === 0) report.warning(at(`topic.${key}`), '0 is ignored, every write is synced', fix);
  }
  for (const [key, value] of [
    ['store_paxos_fsync_interval', topic.store_paxos_fsync_interval],
    ['lock_paxos_fsync_interval', topic.lock_paxos_fsync_interval],
  ] as const) {
    if (value > 0) report.warning(at(`topic.${key}`), `${value} is ignored, every write is synced`, 'remove it');
  }
  if (topic.consumer_lock_interval_s >= topic.consumer_lock_lease_time_s) {
    const problem = `${topic.consumer_lock_interval_s} s is not below consumer_lock_lease_time_s (${topic.consumer_lock_lease_time_s} s)`;
    report.strictError(at('topic.consumer_lock_interval_s'), problem, 'make the interval shorter than the lease');
  }
  const handles = new Set<number>();
  for (const [i, handle_id] of topic.handle_ids.entries()) {
    if (handles.has(handle_id)) {
      report.strictError(at(`topic.handle_ids[${i}]`), `handle ${handle_id} is given twice`, 'remove one of the two');
    }
    handles.add(handle_id);
  }
}

function checkNamedScheduler(files: TopicFiles, at: LocateKey, report: Reporter): void {
  const { scheduler_master_ip: ip, scheduler_master_port: port } = files.topic.topic;
  const location = at('topic.scheduler_master_ip');
  if (isUnsetIp(ip) !== (port === 0)) {
    const problem = 'scheduler_master_ip and scheduler_master_port work only together';
    report.strictError(location, problem, 'give both or neither');
  }
  const named = namedScheduler(files);
  if (named === null || isScheduler(files, named)) return;
  const problem = `${formatAddress(ip, port)} is not a scheduler of the topic, so no scheduler can lead`;
  report.strictError(location, problem, 'name a listed scheduler, or remove both keys');
}

function checkQueueInfos({ topic }: TopicFiles, at: LocateKey, report: Reporter): void {
  const used = new Set(topic.pubs.flatMap((pub) => pub.queue_info_ids));
  for (const [i, info] of topic.queue_infos.entries()) {
    const key = `queue_infos[${i}]`;
    const queues = topic.queuesOf(info.queue_info_id);
    if (queues.length === 0) report.strictError(at(`${key}.ranges`), 'has no queue', 'add a range such as "0-9"');
    const overlapping = new Set<number>();
    const seen = new Set<number>();
    for (const queue_id of queues) {
      const owner = topic.queueInfoByQueue(queue_id);
      if (owner !== info) overlapping.add(owner?.queue_info_id ?? 0);
      else if (seen.has(queue_id)) overlapping.add(info.queue_info_id);
      seen.add(queue_id);
    }
    for (const other of overlapping) {
      const where = other === info.queue_info_id ? 'itself' : `queue_info ${other}`;
      report.strictError(at(`${key}.ranges`), `overlaps with ${where}`, 'give each queue to one range');
    }
    const last = queues.at(-1) ?? 0;
    if (last > CPP_QUEUE_ID_MAX) {
      const problem = `queue ${last} is above ${CPP_QUEUE_ID_MAX}, which stores of the C++ original cannot hold`;
      report.warning(at(`${key}.ranges`), problem, 'use smaller ids if such stores take part');
    }
    if (info.count === 0)
      report.strictError(at(`${key}.count`), 'is 0, so no item enters these queues', 'give 1 or more, or -1');
    if (!used.has(info.queue_info_id)) report.warning(at(key), 'no pub uses it', 'name it in a pub or remove it');
  }
}

function checkPubs({ topic, stores }: TopicFiles, at: LocateKey, report: Reporter): void {
  if (topic.pubs.length === 0) report.strictError(at('pubs'), 'there is no pub, so nothing can be enqueued', 'add one');
  for (const [i, pub] of topic.pubs.entries()) {
    const key = `pubs[${i}]`;
    const is_taken = topic.pubs.findIndex(({ name }) => name === pub.name) < i || pubIdOfName(pub.name) !== null;
    if (pub.name !== '' && (is_taken || !isValidName(pub.name))) {
      const fix = 'give the pub its own name of 1 to 80 letters, digits, ".", "_" or "-", other than pub-N';
      report.strictError(at(`${key}.name`), 'is not a valid queue name, or is given twice', fix);
    }
    if (pub.queue_info_ids.length === 0) {
      report.error(at(`${key}.queue_info_ids`), 'is empty, so items have nowhere to go', 'name a queue_info');
    }
    for (const [j, queue_info_id] of pub.queue_info_ids.entries()) {
      const info = topic.queueInfo(queue_info_id);
      const location = at(`${key}.queue_info_ids[${j}]`);
      if (info === undefined)
        report.error(location, `there is no queue_info ${queue_info_id}`, 'add it to queue_infos');
      else if (info.count === -1 && j < pub.queue_info_ids.length - 1) {
        const problem = 'has count -1, so no item reaches the rest of the chain';
        report.strictError(location, problem, 'make it the last one of the chain');
      }
      if (pub.queue_info_ids.indexOf(queue_info_id) < j) {
        report.strictError(location, `queue_info ${queue_info_id} is given twice`, 'remove one of the two');
      }
    }
    if (pub.consumer_group_ids.length === 0) {
      const problem = 'is empty, so this pub is never consumed';
      report.warning(at(`${key}.consumer_group_ids`), problem, 'name a consumer group');
    }
    for (const [j, group] of pub.consumer_group_ids.entries()) {
      if (topic.consumerGroup(group) !== undefined) continue;
      const location = at(`${key}.consumer_group_ids[${j}]`);
      report.error(location, `there is no consumer group ${group}`, 'add it to consumer_groups');
    }
    if (!stores.some((store) => servesPub(store, pub.pub_id) && store.scale > 0)) {
      const problem = `no store with a scale above 0 serves pub ${pub.pub_id}`;
      report.strictError(at(key), problem, 'add the pub to the pub_ids of a store');
    }
  }
}

/** Checks that the ids in rate limits, skip rules and replays exist. */
function checkRules({ topic }: TopicFiles, at: LocateKey, report: Reporter): void {
  const known = {
    pub_id: (id: number) => topic.pub(id) !== undefined,
    consumer_group_id: (id: number) => topic.consumerGroup(id) !== undefined,
    queue_info_id: (id: number) => topic.queueInfo(id) !== undefined,
    handle_id: (id: number) => topic.handleRank(id) !== undefined,
  };
  const checkRule = (rule: Readonly<Record<keyof typeof known, number>>, key: string): void => {
    for (const field of ['pub_id', 'consumer_group_id', 'queue_info_id', 'handle_id'] as const) {
      if (rule[field] === -1 || known[field](rule[field])) continue;
      report.strictError(at(`${key}.${field}`), `there is no ${field} ${rule[field]}`, 'correct it or remove the rule');
    }
  };
  for (const [i, rule] of topic.skip_infos.entries()) checkRule(rule, `skip_infos[${i}]`);
  for (const [i, rule] of topic.freq_infos.entries()) {
    const key = `freq_infos[${i}]`;
    checkRule(rule, key);
    const pub = topic.pub(rule.pub_id);
    if (pub !== undefined && !pub.consumer_group_ids.includes(rule.consumer_group_id)) {
      const problem = `group ${rule.consumer_group_id} does not consume pub ${rule.pub_id}`;
      report.strictError(at(`${key}.consumer_group_id`), problem, 'correct it or remove the rule');
    }
  }
  for (const [i, rule] of topic.replay_infos.entries()) {
    for (const [field, isKnown] of [
      ['pub_ids', known.pub_id],
      ['consumer_group_ids', known.consumer_group_id],
      ['queue_ids', (id: number) => topic.isValidQueue(id)],
    ] as const) {
      for (const id of rule[field]) {
        if (isKnown(id)) continue;
        const problem = `there is no ${field.slice(0, -1)} ${id}`;
        report.strictError(at(`replay_infos[${i}].${field}`), problem, 'correct it or remove the rule');
      }
    }
  }
}

function checkStores({ info, stores, locks }: TopicFiles, report: Reporter): void {
  const clusters = [
    { file: info.store_config_path, key: 'stores', members: stores },
    { file: info.lock_config_path, key: 'locks', members: locks },
  ];
  if (stores.length === 0) {
    report.error({ file: info.store_config_path, key: 'stores' }, 'there is no store', 'add one with its addresses');
  }
  for (const { file, key, members } of clusters) {
    for (const [i, { addrs }] of members.entries()) {
      const location = { file, key: `${key}[${i}].addrs` };
      if (addrs.length === 0) report.error(location, 'is empty', 'list the replicas');
      else if (addrs.length % 2 === 0) {
        const fix = `${addrs.length - 1} replicas tolerate the same number of failures`;
        report.warning(location, `has an even number of replicas, ${addrs.length}`, fix);
      }
      for (const [j, { paxos_port }] of addrs.entries()) {
        if (paxos_port > 0) continue;
        const fix = 'add the port for the other replicas';
        report.error({ file, key: `${location.key}[${j}].paxos_port` }, 'missing', fix);
      }
    }
  }
}

function checkConsumers({ info, topic, consumers }: TopicFiles, report: Reporter): void {
  for (const [i, consumer] of consumers.entries()) {
    const at = (key: string): ConfigLocation => ({ file: info.consumer_config_path, key: `consumers[${i}].${key}` });
    if (consumer.addr.paxos_port !== 0) {
      report.error(at('addr.paxos_port'), 'is not allowed for a consumer', 'remove it');
    }
    for (const [j, group] of consumer.consumer_group_ids.entries()) {
      if (topic.consumerGroup(group) !== undefined) continue;
      const problem = `there is no consumer group ${group}`;
      const fix = `add it to ${info.topic_config_path} or remove it here`;
      report.strictError(at(`consumer_group_ids[${j}]`), problem, fix);
    }
  }
}

/** An address that a server of a topic listens on. */
interface Listener {
  readonly service: 'store' | 'lock server' | 'scheduler';
  readonly endpoint: string;
  readonly location: ConfigLocation;
}

function listenersOf({ info, stores, locks, scheduler }: TopicFiles): Listener[] {
  const services = [
    { service: 'store', file: info.store_config_path, key: 'stores', members: stores },
    { service: 'lock server', file: info.lock_config_path, key: 'locks', members: locks },
    { service: 'scheduler', file: info.scheduler_config_path, key: 'scheduler', members: [scheduler] },
  ] as const;
  return services.flatMap(({ service, file, key, members }) =>
    members.flatMap(({ addrs }, i) =>
      addrs.flatMap((addr, j) => {
        const at = `${key === 'scheduler' ? key : `${key}[${i}]`}.addrs[${j}]`;
        return (['port', 'paxos_port'] as const)
          .filter((port) => addr[port] > 0 && (port === 'port' || addr.paxos_port !== addr.port))
          .map((port) => ({
            service,
            endpoint: formatAddress(addr.ip, addr[port]),
            location: { file, key: `${at}.${port}` },
          }));
      }),
    ),
  );
}

/** Checks that no two servers listen on the same address and no two consumers share an identity. */
function checkEndpoints(files: TopicFiles, report: Reporter): void {
  const identities = files.consumers.map(({ addr }, i) => ({
    endpoint: formatAddress(addr.ip, addr.port),
    location: { file: files.info.consumer_config_path, key: `consumers[${i}].addr` },
  }));
  const fix = 'use distinct addresses';
  for (const addresses of [listenersOf(files), identities]) {
    const taken = new Map<string, ConfigLocation>();
    for (const { endpoint, location } of addresses) {
      const other = taken.get(endpoint);
      if (other === undefined) taken.set(endpoint, location);
      else report.strictError(location, `${endpoint} is also used by ${other.key} in ${other.file}`, fix);
    }
  }
}

/** Warns of servers that two topics list. A store or lock server serves one topic; a scheduler serves any number. */
export function checkSharedEndpoints(topics: readonly TopicFiles[], report: Reporter): void {
  const taken = new Map<string, { readonly service: Listener['service']; readonly topic: string }>();
  for (const files of topics) {
    const topic = files.info.topic_name;
    // Report only one address per service, because a server list that was copied from another topic conflicts in every
    // address.
    const reported = new Set<string>();
    for (const { service, endpoint, location } of listenersOf(files)) {
      const other = taken.get(endpoint);
      if (other === undefined) taken.set(endpoint, { service, topic });
      if (other === undefined || other.topic === topic || reported.has(service)) continue;
      if (service === 'scheduler' && other.service === 'scheduler') continue;
      reported.add(service);
      const problem =
        `topic "${topic}" lists ${endpoint}, which is a ${other.service} of topic "${other.topic}", ` +
        'but a store or lock server serves only one topic';
      const unless = service === 'lock server' ? ', or remove its lock_config_path if it needs no locks' : '';
      report.warning(location, problem, `give topic "${topic}" its own ${service}s${unless}`);
    }
  }
}
