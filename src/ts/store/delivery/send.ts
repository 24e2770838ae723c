/** The Send method: validates messages, and prepares everything that the replicas need to store them. */

import { tryPromise } from '../../common/promises/try_promise.js';
import { fingerprintOf } from '../../common/queue_api/fingerprint.js';
import { DedupMode, isDedupMode, OUTBOX_SOURCE_PREFIX } from '../../common/queue_api/message_fields.js';
import { mapInTurns } from '../../common/throttling/turn_budget.js';
import { DELAY_MS_MAX } from '../../protocol/limits.js';
import {
  encode,
  type Init,
  type MessageParent,
  type QueueMessage,
  type QueueTarget,
  type SendCommand,
  type SendRequest,
  type SentMessage,
} from '../../protocol/messages.js';
import { FOLLOW_UP_CONFLICT } from '../../protocol/queues/dedup_conflict.js';
import { checkArgument, checkInteger, hasReason, QueueError } from '../../protocol/queues/errors.js';
import { checkBatch, checkKey, DEFAULT_PRIORITY } from '../../protocol/queues/limits.js';
import { countHeaders, hasManyHeaders } from '../../protocol/queues/many_headers.js';
import { checkMessage, forwardedCopy, newRecord, type StoredIdentity } from '../../protocol/queues/message.js';
import { kindOfRecord } from '../../protocol/queues/record_kind.js';
import { DELAY_S_MAX, isFifo } from '../../protocol/queues/settings.js';
import { RetCode } from '../../protocol/ret_code.js';
import { refusal } from '../../replica/leadership/mastership.js';
import { startByOf } from '../features/deadlines/master/start_by.js';
import { freedBy } from '../features/dedup/state/replacements.js';
import { identityOfSent } from '../features/identities/master/identities.js';
import { NO_OUTBOX_ID, withOriginals, withOutboxRows } from '../features/outbox/master/outbox_rows.js';
import { checkDurableSource } from '../features/outbox/master/source_check.js';
import type { ShareBalancer } from '../features/shares/master/balancer.js';
import { workflowsOf } from '../features/workflows/state/slot.js';
import { type QueueContext, RefusalError, targetOf } from '../host/context.js';
import { checkSend, isStored, type StoredSend } from '../host/partitions/append.js';
import { contentHash, digestOf, digestText, kindHash, NO_DIGEST } from '../queue/digests.js';
import { laneOf, scopedKeyHash, tenantHash } from '../queue/lanes/lane.js';
import type { Partition } from '../queue/partition.js';
import { plainWork, workOf } from './send_throttle.js';
import type { WaitingLines } from './subscriptions/waiting_lines.js';

/** The `conflict_reason` of a send without follow-ups of the mode `once`, and that of one with them. */
export const NO_CONFLICT_REASON: Uint8Array = new Uint8Array(0);
const CONFLICT_REASON = Buffer.from(FOLLOW_UP_CONFLICT);
/** The fingerprints of this many bytes of JSON take a few milliseconds. */
const AT_ONCE_FINGERPRINT_BYTES_MAX = 512 * 1024;
const TOO_LATE = `deliver_at_ms must be at most ${DELAY_MS_MAX} ms ahead`;

/** The master's entry point for new messages. Every transport ends here. */
export class Sending {
  readonly #context: QueueContext;
  readonly #lines: WaitingLines;
  readonly #shares: ShareBalancer;

  constructor(context: QueueContext, lines: WaitingLines, shares: ShareBalancer) {
    this.#context = context;
    this.#lines = lines;
    this.#shares = shares;
  }

  /** Resolves once the messages are durable. */
  send(target: QueueTarget, request: SendRequest): Promise<StoredSend> {
    const work = workOf(request.messages, this.#context.find(target)?.groups.size ?? 0);
    return this.#context.throttle.run(target.queue_uid, work, () => {
      checkSequences(request);
      // A forwarded dead letter may be an item of a pub, which can exceed the limits of named queues.
      const limited = request.source === '' ? request.messages : [];
      if (hasManyHeaders(request) || hasLargeOnceBodies(request)) return this.#sendInTurns(target, request, limited);
      const partition = this.#admit(target, request, limited.map(checkMessage));
      return this.#store(partition, request, request.messages.map(this.#preparer(partition, request)));
    });
  }

  async #sendInTurns(target: QueueTarget, request: SendRequest, limited: QueueMessage[]): Promise<StoredSend> {
    const partition = this.#admit(target, request, await mapInTurns(limited, checkMessage));
    const prepared = await mapInTurns(request.messages, this.#preparer(partition, request));
    // The partition may have moved, or been deleted, during the pauses.
    return this.#store(this.#context.partition(target), request, prepared);
  }

  /** Returns the partition, or throws if it cannot take such a request. */
  #admit(target: QueueTarget, request: SendRequest, sizes: readonly number[]): Partition {
    const context = this.#context;
    const bytes = sizes.reduce((sum, size) => sum + size, 0);
    checkBatch(request.messages.length, bytes);
    const partition = context.partition(target);
    if (partition.queue.pub_id !== 0) throw new QueueError('defined_in_files', 'send to a pub with the Add method');
    return partition;
  }

  #preparer(partition: Partition, request: SendRequest): (message: QueueMessage, index: number) => SentMessage {
    const { sequences, source, waiting_source } = request;
    const paxos_group = this.#context.paxosGroupOf(partition);
    const { wall_ms } = this.#context.now(paxos_group);
    const is_relayed = request.durable_source?.id.startsWith(OUTBOX_SOURCE_PREFIX) === true;
    const has_once = this.#context.hasFeature(paxos_group, 'dedup_once');
    const has_keys = this.#context.hasFeature(paxos_group, 'keys_of_replacements');
    const level = this.#context.options.log.featureLevel(paxos_group);
    return withOutboxRows(this.#context, partition, request, (message, index) => {
      const sequence = sequences[index] ?? 0;
      if (message.parent !== undefined) checkChild(partition, message.parent, waiting_source);
      const identity = identityOfSent(partition, request, message, sequence, level);
      const key = has_keys ? keyToStore(message) : message.key;
      const prepared =
        source === ''
          ? prepareNew(partition, message, sequence, wall_ms, !is_relayed, identity, key)
          : prepare(partition, { ...identity, ...forwardedCopy(message, message.origin, wall_ms) }, sequence);
      if (has_once && source === '' && asksForOnce(message)) prepareOnce(prepared, message);
      prepared.may_have_run =
        message.may_have_run && partition.settings.stable_keys && message.deliver_at_ms <= wall_ms;
      return prepared;
    });
  }

  #store(partition: Partition, request: SendRequest, prepared: SentMessage[]): StoredSend | Promise<StoredSend> {
    const context = this.#context;
    const shares = this.#shares;
    const { messages, producer_id, settled_below, source, durable_source, waiting_source } = request;
    if (messages.length === 0 && durable_source === undefined) return { ids: [], duplicates: [] };
    const is_awaited = waiting_source !== '' && (request.is_awaited || endsMutualWait(partition, request));
    const may_set_aside = waiting_source !== '' && prepared.some(({ dedup_mode }) => dedup_mode === DedupMode.once);
    const command = {
      messages: prepared,
      producer_id,
      settled_below,
      source: source || waiting_source,
      copied_through: 0,
      attempt: producer_id === 0n ? undefined : { age_ms: request.age_ms },
      durable_source,
      schedule: undefined,
      returned: undefined,
      is_awaited,
      conflict_reason: may_set_aside ? CONFLICT_REASON : NO_CONFLICT_REASON,
    };
    const onProposed = (send: Promise<unknown>): void => this.#lines.sendProposed(partition, prepared, send);
    const stored = proposeSend(context, partition, command, onProposed).catch((error: unknown) => {
      if (command.source === '' && hasReason(error, 'queue_full'))
        checkFitsEmptyQueue(partition, prepared, shares.canBalance(partition));
      const retry = () => proposeSend(context, context.partition(context.checkTarget(request.target)), command);
      return shares.retryWithRoom(partition, error, retry);
    });
    if (!durable_source?.outbox) return stored;
    return stored.then((response) => withOriginals(context.find(targetOf(partition)), request.rows, response));
  }
}

/**
 * A replacement without a key takes its `dedup_id`, or the retry of an older message could overwrite newer work. Both
 * select the same partition. The scope of the `dedup_id` still follows from the key that was sent.
 */
function keyToStore({ key, dedup_id, dedup_mode }: QueueMessage): string {
  return key === '' && dedup_mode === 'replace' ? dedup_id : key;
}

/** Two full queues whose workflows have children in each other must take those children, or neither would drain. */
function endsMutualWait(partition: Partition, { has_children, waiting_source }: SendRequest): boolean {
  const workflows = workflowsOf(partition);
  if (!has_children || workflows?.needs_children !== true) return false;
  return [...workflows.spawned.targets.values()].some((to) => waiting_source.startsWith(`${to.queue_uid}/`));
}

function checkChild(partition: Partition, parent: MessageParent, waiting_source: string): void {
  checkArgument(
    waiting_source === `${parent.queue_uid}/${parent.partition}/0`,
    'the store sets the parent of a message',
  );
  // A child whose group is missing counts as lost, so it must wait for a group that is still being created.
  if (parent.child_group_id > partition.queue.last_group_id) partition.group(parent.child_group_id);
}

/** Turns a message into the part of a send command that stores it without delay or deduplication. */
export function prepare(
  { queue }: Partition,
  message: Init<QueueMessage>,
  sequence: number,
  record = encode('QueueMessage', message),
  key = message.key ?? '',
): SentMessage {
  const { tenant = '', priority = DEFAULT_PRIORITY } = message;
  const key_hash = scopedKeyHash(key, tenant, queue.nonce);
  const lane = laneOf(tenantHash(tenant, queue.nonce), priority);
  return {
    record,
    key_hash,
    due_ms: 0,
    dedup_digest: NO_DIGEST,
    sequence,
    lane,
    kind_hash: countHeaders(message) === 0 ? 0 : kindHash(kindOfRecord(record), queue.nonce),
    dedup_mode: DedupMode.window,
    content_hash: 0,
    max_delay_ms: -1,
    start_by_ms: 0,
    start_within_ms: 0,
    retry: undefined,
    schedule: '',
    has_implied_key: false,
    may_have_run: false,
    outbox_id: NO_OUTBOX_ID,
    row: undefined,
    parent: undefined,
  };
}

/** The digest by which a partition knows a `dedup_id`. */
export function dedupDigest(
  { settings }: Partition,
  { dedup_id, key, tenant }: Pick<QueueMessage, 'dedup_id' | 'key' | 'tenant'>,
): Uint8Array {
  // A tenant's messages are all in one partition. The prefix keeps its ids apart from those of a key with its name.
  if (tenant !== '') return digestOf(`t${tenant.length}:${tenant}${dedup_id}`);
  // With several partitions, equal ids with different keys may be in different partitions, so they never match.
  const scope = settings.partitions === 1 ? '' : key;
  return digestOf(`${scope.length}:${scope}${dedup_id}`);
}

/** Replicates a send, unless the partition or the store has no capacity for it. */
export function proposeSend(
  context: QueueContext,
  partition: Partition,
  command: SendCommand,
  onProposed?: (send: Promise<unknown>) => void,
): Promise<StoredSend> {
  const propose = (): Promise<StoredSend> => proposeNow(context, partition, command, onProposed);
  if (command.copied_through === 0) return tryPromise(propose);
  // The copies of a pub's items come from no request, so they have not waited for their turn yet.
  const work = plainWork(command.messages.length, partition.groups.size);
  return context.throttle.run(partition.queue.queue_uid, work, propose);
}

function proposeNow(
  context: QueueContext,
  partition: Partition,
  command: SendCommand,
  onProposed?: (send: Promise<unknown>) => void,
): Promise<StoredSend> {
  const { gate, view, hasSpace, log } = context.options;
  const paxos_group = context.paxosGroupOf(partition);
  // The replicas check again. This check keeps the bodies of refused sends out of the log.
  const { wall_ms } = context.now(paxos_group);
  const originals = checkSend(context.state(paxos_group), partition, command, wall_ms, log.featureLevel(paxos_group));
  if (!hasSpace(paxos_group)) throw new QueueError('store_full', 'the disks of the store are full: free some space');
  if (gate.isStuck(paxos_group, view().propose_wait_threshold_ms)) {
    throw new RefusalError(refusal(RetCode.PROPOSE_FAST_REJECT));
  }
  // A repeated send must learn that its messages are stored, also if the queue has become full since.
  const reserved_bytes =
    originals.some((each) => isStored(command, each)) && !onlyReplaces(partition, command, originals, wall_ms)
      ? context.memory.beginSend(partition, command)
      : 0;
  const proposal = gate.begin(paxos_group);
  const stored = context.apply(targetOf(partition), 'send', command);
  const end = (): void => {
    gate.end(paxos_group, proposal);
    context.memory.endSend(partition, reserved_bytes);
  };
  stored.then(end, end);
  onProposed?.(stored);
  return stored;
}

/** Whether each new message takes the place of another, which becomes history. Such a send needs no further memory. */
function onlyReplaces(
  partition: Partition,
  { messages }: SendCommand,
  originals: readonly unknown[],
  wall_ms: number,
): boolean {
  if (messages[originals.indexOf(undefined)]?.dedup_mode !== DedupMode.replace) return false;
  return (
    freedBy(partition, messages, originals, wall_ms).count === originals.filter((each) => each === undefined).length
  );
}

/** `queue_full` invites a retry, which could never succeed for such a message. */
function checkFitsEmptyQueue(
  { queue, settings }: Partition,
  messages: readonly SentMessage[],
  can_balance: boolean,
): void {
  const share = can_balance ? settings.max_bytes : Math.floor(settings.max_bytes / settings.partitions);
  if (settings.max_bytes === 0 || messages.every(({ record }) => record.length <= share)) return;
  const problem = `a message exceeds the ${share} bytes that a partition of queue "${queue.name}" may hold`;
  throw new QueueError('message_too_large', `${problem}: raise max_bytes`);
}

/** Like `prepare`, with the message's delay, deadline, `dedup_id` and retry settings. It takes the mode `once` for `window`. */
export function prepareNew(
  partition: Partition,
  message: QueueMessage,
  sequence: number,
  wall_ms: number,
  marks_outbox_copy: boolean,
  identity?: StoredIdentity,
  key = message.key,
): SentMessage {
  const { dedup_id, dedup_mode, deliver_at_ms } = message;
  const { settings } = partition;
  checkArgument(deliver_at_ms <= wall_ms + DELAY_MS_MAX, TOO_LATE);
  const record = newRecord(message, wall_ms, marks_outbox_copy, identity, key);
  const prepared = prepare(partition, message, sequence, record, key);
  const delay_ms = message.delay_ms < 0 ? settings.delay_ms : message.delay_ms;
  prepared.due_ms = deliver_at_ms || (delay_ms === 0 ? 0 : wall_ms + delay_ms);
  if (message.key !== '' && message.delay_ms < 0 && deliver_at_ms === 0 && isFifo(partition.queue.name)) {
    // A message group keeps its order when the queue's delay is lowered. A longer delay is none that SQS has set.
    const due_ms = partition.delayed.dueBehindKey(prepared.key_hash, prepared.due_ms);
    if (due_ms <= wall_ms + 1_000 * DELAY_S_MAX) prepared.due_ms = due_ms;
  }
  if (dedup_id !== '')
    prepared.dedup_digest = formerDigest(partition, message, wall_ms) ?? dedupDigest(partition, message);
  if (isDedupMode(dedup_mode) && dedup_mode !== 'once') prepared.dedup_mode = DedupMode[dedup_mode];
  prepared.max_delay_ms = message.max_delay_ms;
  prepared.start_by_ms = startByOf(message, prepared.due_ms, wall_ms);
  prepared.start_within_ms = message.start_within_ms;
  prepared.retry = message.retry;
  if (message.parent !== undefined)
    prepared.parent = { ...message.parent, group: '', id: '', stable_id: '', blocked_keys: [], ancestor_queues: [] };
  if (message.origin !== undefined) {
    checkKey('schedule', message.origin.schedule);
    prepared.schedule = message.origin.schedule;
    prepared.has_implied_key = message.key !== '' && message.key === message.origin.schedule;
  }
  return prepared;
}

function asksForOnce({ dedup_id, dedup_mode, is_once }: QueueMessage): boolean {
  return dedup_id !== '' && (is_once || dedup_mode === 'once');
}

function hasLargeOnceBodies({ messages }: SendRequest): boolean {
  let bytes = 0;
  for (const message of messages) if (asksForOnce(message)) bytes += message.body.length;
  return bytes > AT_ONCE_FINGERPRINT_BYTES_MAX;
}

/** Gives a prepared message the mode `once`. */
function prepareOnce(prepared: SentMessage, message: QueueMessage): void {
  const fingerprint = message.dedup_fingerprint || fingerprintOf(message.body);
  prepared.dedup_mode = DedupMode.once;
  prepared.content_hash = contentHash(fingerprint, prepared.key_hash, prepared.kind_hash);
}

/** The digest of a message's `former_dedup_id`, if the partition still remembers a message with that id. */
function formerDigest(partition: Partition, message: QueueMessage, wall_ms: number): Uint8Array | undefined {
  const { former_dedup_id: dedup_id, key, tenant } = message;
  if (dedup_id === '') return undefined;
  const digest = dedupDigest(partition, { dedup_id, key, tenant });
  const original = partition.dedup.find(digestText(digest), wall_ms - partition.settings.dedup_window_ms);
  return original === undefined ? undefined : digest;
}

function checkSequences(request: SendRequest): void {
  const { messages, producer_id, sequences, settled_below, source, durable_source, waiting_source } = request;
  checkKey('source', source || waiting_source);
  const senders = [producer_id, source, durable_source, waiting_source].filter(Boolean).length;
  checkArgument(senders <= 1, 'set either producer_id or source, not both');
  if (durable_source !== undefined) checkDurableSource(durable_source, sequences);
  const expected = senders === 0 ? 0 : messages.length;
  checkArgument(sequences.length === expected, `the request needs ${expected} sequence numbers`);
  checkInteger('settled_below', settled_below, 0, sequences[0]);
  let previous = 0;
  for (const sequence of sequences) {
    checkInteger('each sequence number', sequence, previous + 1, Number.MAX_SAFE_INTEGER - 1);
    previous = sequence;
  }
}
