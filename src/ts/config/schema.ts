/**
 * The schemas of the global file and the five topic files. docs/from-files/configuration.md is generated from them;
 * describe a new key in scripts/docs/configuration.template. Defaults are those of the C++ original unless a comment
 * explains the difference. An extension is a key that the C++ original lacks.
 */
import { ITEMS_BYTES_MAX, WIRE_CURSOR_NONE } from '../protocol/limits.js';
import {
  address,
  duration,
  type Field,
  flag,
  int32,
  list,
  message,
  name,
  optional,
  percent,
  port,
  required,
  size,
  text,
  uint64,
  type ValueOf,
} from './fields.js';
import { QUEUE_RANGES } from './queue_ranges.js';

/** The largest consumer group id. Each consumer group is one bit of a 64-bit mask. */
export const CONSUMER_GROUP_ID_MAX = 64;

const ID = required(int32(0, { min: 1 }));
const GROUP_ID = int32(0, { min: 1, max: CONSUMER_GROUP_ID_MAX });
/** -1 stands for "any". */
const ID_OR_ANY = int32(-1, { min: -1 });
const positive = (fallback: number) => int32(fallback, { min: 1 });

const ADDR = message({ ip: required(address()), port: required(port()), paxos_port: port({ min: 0 }) });

const TOPIC_INFO = message({
  topic_id: ID,
  topic_name: name(),
  topic_config_path: name(),
  // An empty consumer, scheduler or lock path means that the topic has no such servers.
  consumer_config_path: text(),
  store_config_path: name(),
  scheduler_config_path: text(),
  lock_config_path: text(),
});
/** Schema of the global file. */
export const GLOBAL_CONFIG = message({ topic_infos: required(list(TOPIC_INFO)) });

// `scale` is the weight of a store or consumer. It defaults to 100, because with the C++ default of 0 the store would
// receive no items and the consumer no queues.
const SCALE_NUMBER = int32(100);
/** Reads `scale`, and reports a missing one as a problem for the programs of the C++ original. */
const SCALE: Field<number> = {
  read: SCALE_NUMBER.read,
  absent: (at) => {
    at.report.cppProblem?.(at, 'is missing, which the C++ original reads as 0', 'add it');
    return SCALE_NUMBER.absent(at);
  },
};
const STORE_ADDR = message({
  ip: required(address()),
  port: required(port()),
  paxos_port: port({ min: 0 }),
  site: text(),
});
const STORE = message({
  store_id: ID,
  addrs: required(list(STORE_ADDR)),
  scale: SCALE,
  pub_ids: list(int32()),
  preferred_site: text(),
});
/** Schema of a topic's store list. */
export const STORE_CONFIG = message({ stores: list(STORE) });

const CONSUMER = message({ addr: ADDR, scale: SCALE, consumer_group_ids: list(GROUP_ID) });
/** Schema of a topic's consumer list. */
export const CONSUMER_CONFIG = message({ consumers: list(CONSUMER) });

const SCHEDULER = message({ addrs: list(ADDR) });
/** Schema of a topic's scheduler list. */
export const SCHEDULER_CONFIG = message({ scheduler: SCHEDULER });

const LOCK = message({ lock_id: ID, addrs: required(list(ADDR)), scale: int32(100) });
/** Schema of a topic's lock server list. */
export const LOCK_CONFIG = message({ locks: list(LOCK) });

const TOPIC = message({
  topic_id: ID,
  handle_ids: list(int32()),
  items_byte_size_limit: size('bytes', 2_097_152, { min: 1, max: ITEMS_BYTES_MAX }),
  batch_limit: positive(100),

  store_make_cp_interval_s: duration('s', 10),
  store_adjust_master_rate_time_interval_10s: int32(1),
  store_adjust_min_master_rate: percent(100, { max: 100 }),
  store_adjust_max_master_rate: percent(100, { max: 100 }),
  store_sync_interval_s: duration('s', 5),
  store_adjust_master_rate_time_interval_s: duration('s', 10),
  store_preferred_site: text(),
  store_get_loop_max_time_ms: duration('ms', 20),
  store_paxos_propose_timeout_ms: duration('ms', 1500, { min: 1 }),
  store_paxos_max_hold_threads: int32(200),
  // The C++ default is 5000 ms, and a failover must wait for the lease to expire. A short lease is cheap here, because
  // leases are renewed outside the log. If the key is not set (null), the lease starts at 300 ms and the master adjusts
  // it at run time.
  store_paxos_master_lease: optional(duration('ms', 300, { min: 100, max: 600_000 })),
  store_paxos_propose_wait_time_threshold_ms: duration('ms', 800),
  store_paxos_log_sync: flag(1),
  store_paxos_batch_count: int32(20),
  store_paxos_batch_delay_time_ms: duration('ms', 20),
  store_paxos_fsync_interval: int32(0),
  store_paxos_oss_attr_id: int32(),
  store_paxos_oss_attr_id_usetime: int32(),
  store_paxos_hold_log_count: int32(100_000),
  // Extensions. The first two keys limit how many acknowledged items are kept for replays. The third limits how long
  // items are kept for a consumer group that has never polled.
  store_hold_s: duration('s', 0, { min: 0 }),
  store_hold_bytes: size('bytes', 268_435_456, { min: 0 }),
  store_unconsumed_hold_s: duration('s', 0, { min: 0 }),
  // Extensions: a store's memory for dead letters and for delayed items, over all Paxos groups. Checkpoints contain the
  // dead letters and the delayed items, so the two maximums together stay below 256 MiB per Paxos group.
  store_dead_letter_bytes: size('bytes', 67_108_864, { min: 0, max: 100_000_000 }),
  store_delayed_bytes: size('bytes', 67_108_864, { min: 0, max: 100_000_000 }),

  consumer_lock_lease_time_s: duration('s', 30, { min: 1 }),
  consumer_max_mem_size_mb_per_proc: size('MiB', 300),
  consumer_ignore_consumer_group_ids: list(GROUP_ID),
  consumer_lock_interval_s: duration('s', 20, { min: 1 }),
  consumer_max_loop_per_proc: int32(0),
  // Extensions. In the C++ original, a handler that hangs blocks its queue forever.
  consumer_handler_deadline_ms: duration('ms', 300_000),
  consumer_handler_grace_ms: duration('ms', 10_000),
  // Extension. In the C++ original, the queues of a dead consumer stay unserved until it restarts, unless there is a
  // scheduler.
  consumer_takeover_s: duration('s', 10, { min: 0, max: 86_400 }),

  producer_retry_switch_store: flag(1),
  producer_nretry_raw_add: int32(0, { max: 100 }),
  producer_retry_switch_queue: flag(1),
  // The C++ default is 20 ms. Waiting for more items adds latency, and high throughput does not need it.
  producer_batch_delay_time_ms: duration('ms', 0),

  // The defaults reassign a dead consumer's queues within 30 s: scheduler_hash_keep_time_s to detect the death,
  // scheduler_load_balance_interval_s to change the weights, and this interval for the other consumers to fetch the new
  // weights. The C++ defaults (20, 60 and 10 s) add up to 90 s.
  scheduler_get_scale_interval_s: duration('s', 3, { min: 1 }),
  scheduler_strict: int32(0),
  scheduler_max_load: int32(80),
  scheduler_max_mean_load_percent: percent(150),
  scheduler_max_init_weight_percent: percent(200),
  scheduler_load_sticky: int32(5),
  // The scheduler skips a rebalancing unless the weights change by more than this on average. The consumers in etc/
  // have a weight of 1000, so the C++ default of 500 would skip all but the largest corrections.
  scheduler_weight_sticky: int32(50),
  scheduler_load_balance_interval_s: duration('s', 2, { min: 1 }),
  // The C++ default is 20 s, and another scheduler can take over only after the leader's lock has expired.
  scheduler_lock_lease_time_s: duration('s', 5, { min: 1 }),
  scheduler_renew_lock_interval_s: duration('s', 5),
  scheduler_hash_keep_time_s: duration('s', 20, { min: 1 }),
  scheduler_master_ip: text(),
  scheduler_master_port: port({ min: 0 }),
  scheduler_lock_key: text('__scheduler__.__master__'),
  scheduler_load_use_proc_used_ratio: int32(0),
  scheduler_use_init_weight: flag(1),

  lock_adjust_master_rate_time_interval_10s: int32(1),
  lock_adjust_min_master_rate: percent(100, { max: 100 }),
  lock_adjust_max_master_rate: percent(100, { max: 100 }),
  lock_adjust_master_rate_time_interval_s: duration('s', 1),
  lock_paxos_propose_timeout_ms: duration('ms', 1500, { min: 1 }),
  lock_paxos_max_hold_threads: int32(200),
  // See store_paxos_master_lease.
  lock_paxos_master_lease: optional(duration('ms', 300, { min: 100, max: 600_000 })),
  lock_paxos_propose_wait_time_threshold_ms: duration('ms', 800),
  lock_paxos_log_sync: flag(1),
  lock_paxos_batch_count: int32(20),
  lock_paxos_batch_delay_time_ms: duration('ms', 20),
  lock_paxos_fsync_interval: int32(0),
  lock_paxos_nr_hold_log: int32(100_000),
  lock_paxos_oss_attr_id: int32(),
  lock_paxos_oss_attr_id_usetime: int32(),
  use_new_hash: int32(),
});

const QUEUE_INFO = message({
  queue_info_id: ID,
  ranges: QUEUE_RANGES,
  handle_by_random_uin: flag(0),
  freq_limit: int32(),
  freq_interval: int32(),
  sleep_us_per_get: duration('us', 0),
  // With the C++ default of 1 s, a consumer would pause for 1 to 2 s when a store fails over, although the failover
  // takes only about half a second.
  sleep_us_on_get_fail: duration('us', 200_000),
  sleep_us_on_get_no_item: duration('us', 200_000),
  sleep_us_on_get_size_too_small: duration('us', 20_000),
  get_size_too_small_threshold: int32(5),
  drop_all: flag(0),
  delay: duration('s'),
  count: int32(1, { min: -1 }),
});

const PUB = message({
  pub_id: ID,
  queue_info_ids: list(int32()),
  consumer_group_ids: list(GROUP_ID),
  // Extension: the name under which the pub appears among the named queues. Empty means `pub-N`.
  name: text(),
});

const CONSUMER_GROUP = message({
  consumer_group_id: required(GROUP_ID),
  use_dynamic_scale: flag(1),
  skip_lock: flag(0),
});

const SKIP_INFO = message({
  uin: uint64(0n),
  pub_id: ID_OR_ANY,
  consumer_group_id: int32(-1, { min: -1, max: CONSUMER_GROUP_ID_MAX }),
  queue_info_id: ID_OR_ANY,
  handle_id: ID_OR_ANY,
});

const FREQ_INFO = message({
  pub_id: ID,
  consumer_group_id: required(GROUP_ID),
  handle_id: ID_OR_ANY,
  limit_per_min: int32(),
  queue_info_id: ID,
});

const REPLAY_INFO = message({
  consumer_group_ids: list(GROUP_ID),
  pub_ids: list(int32()),
  cursor_id: uint64(WIRE_CURSOR_NONE),
  timestamp: uint64(0n),
  // Extension.
  queue_ids: list(int32()),
});

/** Schema of a topic file. */
export const TOPIC_CONFIG = message({
  topic: TOPIC,
  queue_infos: list(QUEUE_INFO),
  pubs: list(PUB),
  consumer_groups: list(CONSUMER_GROUP),
  skip_infos: list(SKIP_INFO),
  freq_infos: list(FREQ_INFO),
  replay_infos: list(REPLAY_INFO),
});

/** A topic's entry in the global file: its id, its name and the paths of its files. */
export type TopicInfo = ValueOf<typeof TOPIC_INFO>;
/** One store: its replicas in order, its weight on the producers' hash ring, and its pubs (empty means all). */
export type StoreConfig = ValueOf<typeof STORE>;
/** One consumer: its identity, its weight, and its consumer groups (empty means all). */
export type ConsumerConfig = ValueOf<typeof CONSUMER>;
/** One set of lock server replicas. */
export type LockConfig = ValueOf<typeof LOCK>;
/** The addresses of a topic's schedulers. */
export type SchedulerConfig = ValueOf<typeof SCHEDULER>;
/** The settings in the `topic` object of a topic file. */
export type Topic = ValueOf<typeof TOPIC>;
/** A set of queues and the settings for serving them. */
export type QueueInfo = ValueOf<typeof QUEUE_INFO>;
/**
 * A pub, which is a destination for producers. It lists the queue_infos that a failing item passes through (the retry
 * chain), and the consumer groups that receive its items.
 */
export type Pub = ValueOf<typeof PUB>;
/** The settings of a consumer group. */
export type ConsumerGroup = ValueOf<typeof CONSUMER_GROUP>;
/** A rule that selects items to acknowledge without delivering them. */
export type SkipInfo = ValueOf<typeof SKIP_INFO>;
/** A rate limit on deliveries. */
export type FreqInfo = ValueOf<typeof FREQ_INFO>;
/** A request to deliver retained items again. */
export type ReplayInfo = ValueOf<typeof REPLAY_INFO>;
/** The parsed contents of a topic file. */
export type TopicFile = ValueOf<typeof TOPIC_CONFIG>;
