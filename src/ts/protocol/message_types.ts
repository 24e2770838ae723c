/**
 * The messages of the client protocol as plain objects, as proto/ has them. Fields of type uint64 are `bigint`. A decoded message
 * has all its scalar and repeated fields; a sub-message that was left out is undefined.
 */

export interface Addr {
  ip: string;
  port: number;
  paxos_port: number;
}

export interface Cookie {
  key: string;
  val: Uint8Array;
}

export interface Cookies {
  cookies: Cookie[];
}

/** What stays as the producer wrote it, however often an item moves to another queue. */
export interface Meta {
  topic_id: number;
  handle_id: number;
  uin: bigint;
  consumer_group_ids: bigint;
  pub_id: number;
  hash: bigint;
  /** Seconds since 1970; `atime_ms` has the milliseconds within that second. */
  atime: bigint;
  atime_ms: number;
  client_id: string;
  user_cookies: Cookies | undefined;
}

export interface QItem {
  buffer: Uint8Array;
  buffer_type: number;
  consumer_group_ids: bigint;
  pub_id: number;
  /** Seconds since 1970; `atime_ms` has the milliseconds within that second. */
  atime: bigint;
  atime_ms: number;
  count: number;
  sys_cookies: Cookies | undefined;
  cursor_id: bigint;
  meta: Meta | undefined;
}

export interface ConsumerContext {
  topic_id: number;
  consumer_group_id: number;
  store_id: number;
  queue_id: number;
  prev_cursor_id: bigint;
  next_cursor_id: bigint;
}

/** Consecutive sequences of consecutive items; `first` 0: these have none. */
export interface SequenceRun {
  first: bigint;
  items: number;
}

/** Consecutive cursors of consecutive items; `first_cursor_id` 2^64-1: taken before, and it is not known any more where. */
export interface CursorRun {
  first_cursor_id: bigint;
  items: number;
}

/** An item that is kept aside until it is due. */
export interface DelayedItem {
  /** A QItem. */
  item: Uint8Array;
  /** Since 1970; 0: after `delay_ms`, by the clock of the store. */
  deliver_at_ms: bigint;
  delay_ms: bigint;
  /** 0: none. */
  sequence: bigint;
}

export interface AddRequest {
  topic_id: number;
  store_id: number;
  queue_id: number;
  items: QItem[];
  master_addr: Addr | undefined;
  /** Of the sequences; 0: there are none. */
  producer_id: bigint;
  /** A sequence for each item. */
  sequence_runs: SequenceRun[];
  /** Lower sequences are not sent to this queue any more. */
  settled_below: bigint;
  /** In place of items. */
  delayed_items: DelayedItem[];
}

export interface AddResponse {
  cursor_id: bigint;
  redirect_addr: Addr | undefined;
  /** Empty: the items' cursors follow one by one. */
  cursor_runs: CursorRun[];
  /** The store looked at the sequences. */
  sequenced: boolean;
  /** How many of the request's delayed items are kept aside, or were taken before. */
  delayed_items: number;
}

/** What a consumer did with the items of the fetch that it acknowledges. */
export interface HandledReport {
  /** The acknowledged cursor of the reply that had the items. */
  from_cursor_id: bigint;
  handled: number;
  retried: number;
  dead_lettered: number;
  /** Passed over without a handler. */
  dropped: number;
}

export interface GetRequest {
  topic_id: number;
  store_id: number;
  queue_id: number;
  limit: number;
  atime: bigint;
  consumer_group_id: number;
  atime_ms: number;
  prev_cursor_id: bigint;
  next_cursor_id: bigint;
  random: boolean;
  master_addr: Addr | undefined;
  /** With nothing to hand out, wait so long for items. An extension: servers that do not know it answer at once. */
  wait_ms: number;
  /** Answer only once a majority has stored what this acknowledges. An extension. */
  durable: boolean;
  /** Any replica may answer, from what it has applied; nothing moves, and nothing is acknowledged. An extension. */
  stale: boolean;
  handled_report: HandledReport | undefined;
  /** Version of the lock of queue and consumer group, 0n: without a lock. An extension. */
  fence_token: bigint;
  /** "ip:port" of the consumer that took the queue over, empty for the queue's own. An extension. */
  taken_over_by: string;
  /** Identifies the consumer process; 0n: the Get belongs to no session. An extension, like the three fields below. */
  process_id: bigint;
  /** One of `SessionState`. */
  session_state: number;
  /** The only item that the process runs now; 0n: none. */
  isolated_cursor_id: bigint;
  /** Asks only for items appended at least this long ago by the store's clock. Replaces `atime`; 0n: `atime` applies. */
  delay_ms: bigint;
}

/** A consumer process that died with unacknowledged items. */
export interface Crash {
  /** The items through this cursor were in flight. */
  cursor_id: bigint;
  /** The crash concerns only the item at `cursor_id`, which ran alone. */
  isolated: boolean;
}

/** The store's reply to the session fields of a Get. */
export interface Session {
  /** Another process serves the queue. Nothing was delivered or acknowledged. */
  standby: boolean;
  /** Age of the newest delivered item by the store's clock. */
  lag_ms: bigint;
  crashes: Crash[];
}

/** An item of a GetResponse. */
export interface FetchedItem extends QItem {
  /** The item's bytes. Present only if encoding the fields would lose data: unknown fields, or text that is not UTF-8. */
  original?: Uint8Array;
}

export interface GetResponse {
  items: FetchedItem[];
  prev_cursor_id: bigint;
  next_cursor_id: bigint;
  redirect_addr: Addr | undefined;
  /** Absent if the Get had no `process_id`, or if the store does not support sessions. */
  session?: Session;
}

export interface TakeTokensRequest {
  topic_id: number;
  store_id: number;
  queue_id: number;
  consumer_group_id: number;
  pub_id: number;
  queue_info_id: number;
  handle_id: number;
  limit_per_min: number;
  wanted: number;
  master_addr: Addr | undefined;
}

export interface TakeTokensResponse {
  granted: number;
  wait_ms: number;
  redirect_addr: Addr | undefined;
}

export interface AddrScale {
  addr: Addr | undefined;
  scale: number;
}

/** A queue as one consumer group sees it. */
export interface GroupQueue {
  queue_id: number;
  consumer_group_id: number;
}

export interface TakeOverRequest {
  topic_id: number;
  store_id: number;
  consumer: AddrScale | undefined;
  consumer_group_ids: number[];
  taken_over: GroupQueue[];
}

export interface TakeOverResponse {
  taken_over: GroupQueue[];
  given_back: GroupQueue[];
}

export interface LoadInfo {
  cpu: number;
  proc_used_ratio: number;
}

export interface GetAddrScaleRequest {
  topic_id: number;
  addr: Addr | undefined;
  load_info: LoadInfo | undefined;
  master_addr: Addr | undefined;
}

export interface GetAddrScaleResponse {
  addr_scales: AddrScale[];
  redirect_addr: Addr | undefined;
}

export interface StringInfo {
  key: string;
  version: bigint;
  value: Uint8Array;
  lease_time_ms: bigint;
}

export interface StringKeyInfo {
  key: string;
  version: bigint;
}

export interface LockInfo {
  lock_key: string;
  version: bigint;
  client_id: string;
  lease_time_ms: bigint;
}

export interface GetStringRequest {
  topic_id: number;
  lock_id: number;
  key: string;
  master_addr: Addr | undefined;
}

export interface GetStringResponse {
  string_info: StringInfo | undefined;
  redirect_addr: Addr | undefined;
}

export interface SetStringRequest {
  topic_id: number;
  lock_id: number;
  string_info: StringInfo | undefined;
  master_addr: Addr | undefined;
  exact: boolean;
}

export interface SetStringResponse {
  redirect_addr: Addr | undefined;
  version: bigint;
}

export interface DeleteStringRequest {
  topic_id: number;
  lock_id: number;
  string_key_info: StringKeyInfo | undefined;
  master_addr: Addr | undefined;
  exact: boolean;
}

export interface DeleteStringResponse {
  redirect_addr: Addr | undefined;
}

export interface GetLockInfoRequest {
  topic_id: number;
  lock_id: number;
  lock_key: string;
  master_addr: Addr | undefined;
}

export interface GetLockInfoResponse {
  lock_info: LockInfo | undefined;
  redirect_addr: Addr | undefined;
}

export interface AcquireLockRequest {
  topic_id: number;
  lock_id: number;
  lock_info: LockInfo | undefined;
  master_addr: Addr | undefined;
  exact: boolean;
}

export interface AcquireLockResponse {
  redirect_addr: Addr | undefined;
  version: bigint;
}

/** See proto/rpc/store.proto, also for the messages below. */
export interface AddManyRequest {
  /** AddRequests. */
  adds: Uint8Array[];
}

export interface PartAnswer {
  result: number;
  /** An AddResponse or a GetResponse. */
  response: Uint8Array;
}

export interface ManyResponse {
  answers: PartAnswer[];
}

export interface GetManyRequest {
  /** GetRequests. */
  gets: Uint8Array[];
}

export interface MembersRequest {
  topic_id: number;
  store_id: number;
  wanted: number;
  place: number;
}

export interface Member {
  member_id: number;
  place: number;
  votes: boolean;
  birth: string;
  host: string;
  paxos_port: number;
}

export interface GroupMembers {
  group_id: number;
  master: number;
  chosen_at: bigint;
  members: Member[];
  outcome: number;
  detail: string;
}

export interface MembersResponse {
  place: number;
  places: number;
  votes: boolean;
  obstacle: string;
  mismatch: string;
  groups: GroupMembers[];
  joining: number[];
}

export interface StatusRequest {
  topic_id: number;
  store_id: number;
}

export interface StatusResponse {
  json: string;
}

export interface HandOverRequest {
  topic_id: number;
  store_id: number;
  group_ids: number[];
  place: number;
}

export interface HandOverResponse {
  handed_over: number[];
  failed: number[];
}

/** An item whose deliveries failed for good, for one consumer group. */
export interface DeadLetter {
  letter_id: bigint;
  /** Where the item was, and its cursor there. */
  queue_id: number;
  cursor_id: bigint;
  consumer_group_id: number;
  pub_id: number;
  /** Deliveries that failed. */
  attempts: number;
  /** Milliseconds since 1970, by the store's clock. */
  time_ms: bigint;
  reason: string;
  /** The item as a QItem; empty in a list. */
  item: Uint8Array;
}

export interface BuryRequest {
  topic_id: number;
  store_id: number;
  letters: DeadLetter[];
}

export interface BuryResponse {
  redirect_addr: Addr | undefined;
}

export interface DeadLettersRequest {
  topic_id: number;
  store_id: number;
  /** That one, with its item; 0: all, without. */
  letter_id: bigint;
  limit: number;
  after_letter_id: bigint;
  /** 0: any. */
  consumer_group_id: number;
  pub_id: number;
}

export interface DeadLettersResponse {
  letters: DeadLetter[];
  groups_led: number;
  led_group_ids: number[];
  /** Paxos groups altogether. */
  groups: number;
}

export interface DropDeadLetterRequest {
  topic_id: number;
  store_id: number;
  letter_id: bigint;
}

export interface DropDeadLetterResponse {
  dropped: boolean;
  redirect_addr: Addr | undefined;
}

/** Request and response of PHXEcho. */
export interface StringValue {
  value: string;
}

/** What `encode` takes for a message: any of its fields, at every depth. */
export type Init<T> = T extends Uint8Array | bigint | number | string | boolean | undefined
  ? T
  : T extends readonly (infer Element)[]
    ? readonly Init<Element>[]
    : { readonly [Field in keyof T]?: Init<T[Field]> | undefined };
