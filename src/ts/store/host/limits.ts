/**
 * The limits on the work that a master does at once. No result depends on them, only the number of pages and steps. The
 * simulators therefore run with tiny values, so that a few messages cross every boundary.
 */
import { BATCH_BYTES_MAX, BATCH_MESSAGES_MAX, SEARCHED_BYTES_MAX } from '../../protocol/queues/limits.js';

/** The values that every server uses. */
export const MASTER_LIMITS = {
  /** The messages that one page of a listing examines in each table, so that a search by key stays short. */
  scanned_messages_max: 200_000,
  /** The finished messages that one page examines. */
  examined_finished_max: 3_000,
  /** The dead letters whose errors one page or one step of a change reads. */
  searched_dead_max: BATCH_MESSAGES_MAX,
  /** The size of a page of messages or waiting sends. A page always has space for one. */
  page_bytes_max: BATCH_BYTES_MAX,
  /** A partition's page of schedules ends once their messages have this size. */
  schedule_page_bytes_max: 256 * 1024,
  /** The messages that a listing of tenants reads at once. Each may have 1 MiB. */
  tenant_reads_max: 8,
  /** A page of totals ends with the queue at which it has this many partitions and groups of partitions. */
  totals_per_page_max: 2_000,
  /** A page of pending waits ends once it has examined this many messages, or has this many waits. */
  listed_waits_max: 1_000,
  /** The stored outcomes that one page of children examines. */
  scanned_children_max: 100_000,
  /** The messages that one page of the workflows of a restored cluster examines. */
  restored_journals_max: 10_000,
  /** The children that one check names. */
  checked_children_max: 5_000,
  /** The children that one command aborts. */
  aborted_children_max: 250,
  /** The messages in one batch of the forwarder. */
  forwarded_messages_max: BATCH_MESSAGES_MAX,
  /** The messages that one step of a redrive examines in a dead-letter queue, and that one batch sends back. */
  returned_messages_max: 256,
  /** The records that one command carries forward. */
  carried_records_max: 1_000,
  /** The records in one command of a move, and their size. A command always has space for one. */
  move_records_max: 4_096,
  move_bytes_max: 1024 * 1024,
  /** The records that one search of a moving partition collects, unless a single Paxos instance has more. */
  move_search_records_max: 32_768,
  /** The partitions of one queue that are being installed at once. */
  installs_max: 64,
  /** The ticks that a Paxos group has in flight. */
  ticks_max: 256,
  /** The runs of schedules that a Paxos group has in flight. */
  schedule_steps_max: 256,
  /** The schedules that a reset of the time changes at once. */
  rewinds_max: 256,
  /** The unconfirmed leases of one Paxos group. Further leases count as confirmed. */
  unconfirmed_leases_max: 100_000,
  /** The leases that the watches of one replica may name. It bounds the work of one check. */
  watched_leases_max: 100_000,
  /** The messages that one page with `contains` examines, and the size of the records after which it ends. */
  searched_messages_max: 10_000,
  searched_bytes_max: SEARCHED_BYTES_MAX,
  /** The size of the records that such a page reads at once. A step always has space for one. */
  search_step_bytes_max: 256 * 1024,
  /** The messages that one step of a change compares with its filters. */
  compared_messages_max: 10_000,
  /** The messages that one step of an action by kind, tenant or key takes. */
  ended_messages_max: 250,
};

/** A value for each limit of a master. */
export type MasterLimits = Readonly<typeof MASTER_LIMITS>;
