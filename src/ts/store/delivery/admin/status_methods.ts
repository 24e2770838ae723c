import { cutText } from '../../../common/text/error_text.js';
import { formatDuration } from '../../../common/time/duration.js';
import { DELAY_MS_MAX } from '../../../protocol/limits.js';
import type {
  AbortRequest,
  Init,
  MessagesResponse,
  QueueTarget,
  RescheduleRequest,
} from '../../../protocol/messages.js';
import { checkArgument, checkInteger, QueueError } from '../../../protocol/queues/errors.js';
import { BATCH_BYTES_MAX, REASON_BYTES_MAX } from '../../../protocol/queues/limits.js';
import type { RpcCaller } from '../../../rpc/server/connection.js';
import { endMatching } from '../../features/aborts/master/end_matching.js';
import { checkNotReplaced } from '../../features/dedup/state/replacements.js';
import { listMessages } from '../../features/results/master/browse.js';
import { recordRemoval } from '../../features/results/master/dead_letter_removal.js';
import { removeMatchingDead } from '../../features/results/master/dead_letter_search.js';
import { OutcomeWaits } from '../../features/results/master/outcome_waits.js';
import { type Report, Reporter, sizeOfReport, tagOf, textsOf } from '../../features/results/master/reports.js';
import { Searches } from '../../features/results/master/search/searches.js';
import { returnMessages } from '../../features/returns/master/returner.js';
import { selectJournals } from '../../features/workflows/master/journal_reader.js';
import { admitInPartition, recordingRefusal } from '../../host/changes/change_admission.js';
import { countOf } from '../../host/changes/records.js';
import type { QueueContext } from '../../host/context.js';
import type { Handlers } from '../../host/handlers.js';
import type { RecordReader } from '../../host/record_reader.js';
import type { Partition } from '../../queue/partition.js';
import { idOfRequest, messageNotFound } from '../find_message.js';
import type { Forwarder } from '../forwarding/forwarder.js';
import { optionalHash } from '../names.js';
import type { RateLimits } from '../rate_limits.js';
import { reserveReply } from '../reply_room.js';
import { hasRoomForDetails } from '../settlement.js';

/** The RPC methods that show what has happened to messages, and that act on it. */
export type StatusMethod =
  | 'FindMessage'
  | 'AwaitMessage'
  | 'ListMessages'
  | 'ListWorkers'
  | 'RescheduleMessage'
  | 'AbortMessage'
  | 'EndMatching'
  | 'RecordRemoval'
  | 'RemoveMatchingDead'
  | 'ReturnMessages';

/** Serves these methods on the masters of partitions. */
export class StatusMethods {
  readonly handlers: Pick<Handlers, StatusMethod>;
  readonly waits: OutcomeWaits;
  readonly #context: QueueContext;
  readonly #reporter: Reporter;
  readonly #reader: RecordReader;

  constructor(context: QueueContext, forwarder: Forwarder, reader: RecordReader, rates: RateLimits) {
    const reporter = new Reporter(context, reader, rates);
    const searches = new Searches(context, reader, reporter);
    const readers = { reader, texts: searches.texts };
    this.#context = context;
    this.#reporter = reporter;
    this.#reader = reader;
    this.waits = new OutcomeWaits(context, reporter);
    this.handlers = {
      FindMessage: (target, request, caller) => {
        const id = idOfRequest(context, target, request);
        const reports = reporter.reportAll(context.partition(target), id);
        return this.#reply(target, reports, caller, request.steps_since_ms, request.journal_group_id);
      },
      AwaitMessage: async (target, request, caller) => {
        const { wait_ms, follows, changed_from, steps_since_ms } = request;
        const id = idOfRequest(context, target, request);
        const reports = await this.waits.wait(target, id, wait_ms, caller, follows ? changed_from : undefined);
        return follows
          ? this.#statusReply(target, reports, caller)
          : this.#reply(target, reports, caller, steps_since_ms);
      },
      async ListMessages(target, request, caller) {
        if (request.contains !== '' || request.kind !== '') return searches.list(target, request, caller);
        await reserveReply(caller, target, BATCH_BYTES_MAX);
        return listMessages(context, reader, reporter, target, request);
      },
      ListWorkers(target) {
        context.partition(target).group(target.group_id);
        return { workers: context.workers.names(target) };
      },
      RescheduleMessage: async (target, request) => ({ count: await this.#reschedule(target, request) }),
      AbortMessage: async (target, request, caller) => this.#reply(target, await this.#abort(target, request), caller),
      EndMatching: (target, request) => endMatching(context, readers, target, request),
      RecordRemoval: (target, request) => recordRemoval(context, target, request),
      RemoveMatchingDead: (target, request) => removeMatchingDead(context, readers, target, request),
      ReturnMessages: (target, request) => returnMessages(context, readers, forwarder, target, request),
    };
  }

  async #reply(
    target: QueueTarget,
    reports: readonly Report[],
    caller: RpcCaller,
    steps_since_ms = -1,
    journal_group_id = 0,
  ): Promise<Init<MessagesResponse>> {
    const [first] = reports;
    if (first === undefined) throw messageNotFound(this.#context.partition(target));
    const locations = [first.status.ref, ...reports.flatMap(textsOf)];
    const groups = reports.map(({ group_id }) =>
      journal_group_id === 0 || group_id === journal_group_id
        ? this.#context.find(target)?.groups.get(group_id)
        : undefined,
    );
    const journals = selectJournals(groups, first.status.ref.id, steps_since_ms);
    await reserveReply(
      caller,
      target,
      locations.reduce((sum, { length }) => sum + length, journals.bytes),
    );
    return {
      messages: await this.#reporter.read(target, reports, 1, await journals.read(this.#reader, target.queue_id)),
    };
  }

  /** The reply to a caller that follows a status. It asks after each change, so it gets neither record nor journal. */
  async #statusReply(
    target: QueueTarget,
    reports: readonly Report[],
    caller: RpcCaller,
  ): Promise<Init<MessagesResponse>> {
    const report = reports.find(({ group_id }) => group_id === target.group_id);
    if (report === undefined) throw messageNotFound(this.#context.partition(target));
    await reserveReply(caller, target, sizeOfReport(report) - report.status.ref.length);
    const [stored] = await this.#reporter.read(target, [report], 0);
    return { messages: [{ ...stored, details: { ...stored?.details, status_tag: tagOf(report) } }] };
  }

  /** Resolves to the status of the message afterwards. */
  async #abort(target: QueueTarget, { id, reason, change, force }: AbortRequest): Promise<readonly Report[]> {
    const context = this.#context;
    const partition = context.partition(target);
    checkInteger('id', id, 1);
    const name = `abort ${partition.queue.name} ${partition.index} ${id}`;
    const { earlier, record } = admitInPartition(context, partition, { stamp: change, name });
    const abort = (): Promise<number> => {
      this.#checkCurrent(partition, id, target.group_id);
      // A finished message needs the record too, or a late copy of the request could abort it after a redrive.
      const stored = hasRoomForDetails(context, target) ? Buffer.from(cutText(reason, REASON_BYTES_MAX)) : undefined;
      return context.apply(target, 'abort', { id, reason: stored, change: record, is_forced: force });
    };
    const count = earlier
      ? countOf(earlier)
      : await recordingRefusal(context, target, { stamp: change, record }, abort);
    // A send may have replaced the message just before the abort.
    if (count === 0) checkNotReplaced(context.partition(target), id, target.group_id);
    const reports = this.#reporter.reportAll(context.partition(target), id);
    if (reports.length > 0) return reports;
    throw new QueueError('message_not_found', 'the message has left the queue since the abort', true);
  }

  /** Resolves to the number of waits that have changed. */
  async #reschedule(target: QueueTarget, request: RescheduleRequest): Promise<number> {
    const { id, delay_ms, deliver_at_ms, change } = request;
    const context = this.#context;
    const partition = context.partition(target);
    const paxos_group = context.paxosGroupOf(target);
    const { wall_ms } = context.now(paxos_group);
    checkInteger('id', id, 1);
    checkInteger('delay_ms', delay_ms, 0, DELAY_MS_MAX);
    checkInteger('deliver_at_ms', deliver_at_ms, 0);
    checkArgument(
      deliver_at_ms <= wall_ms + DELAY_MS_MAX,
      `deliver_at must be at most ${formatDuration(DELAY_MS_MAX)} ahead`,
      'deliver_at',
    );
    const name_hash = optionalHash('waiting_step', request.waiting_step);
    const name = `reschedule ${partition.queue.name} ${partition.index} ${id}`;
    const { earlier, record } = admitInPartition(context, partition, { stamp: change, name });
    const generation = name_hash === 0 ? -1 : request.generation;
    checkInteger('generation', generation, -1);
    const reschedule = (): Promise<number> => {
      this.#checkCurrent(partition, id, target.group_id);
      const spares_groups =
        target.group_id !== 0 && partition.groups.size > 1 && context.hasFeature(paxos_group, 'shared_delays');
      checkArgument(
        !spares_groups || name_hash !== 0 || request.only_retries || partition.delayed.table.withId(id).length === 0,
        'all groups share the delay with which a message was sent: leave out group to move it for all of them',
        'group',
      );
      return context.apply(target, 'reschedule', {
        id,
        due_ms: deliver_at_ms || wall_ms + delay_ms,
        name_hash,
        generation,
        only_retries: request.only_retries || undefined,
        change: record,
      });
    };
    const count = earlier
      ? countOf(earlier)
      : await recordingRefusal(context, target, { stamp: change, record }, reschedule);
    if (count === 0) checkNotReplaced(context.partition(target), id, target.group_id);
    return count;
  }

  /** Throws QueueError if a partition does not know a message, or if another one will run in its place. */
  #checkCurrent(partition: Partition, id: number, group_id: number): void {
    checkNotReplaced(partition, id, group_id);
    if (this.#reporter.reportAll(partition, id).length === 0) throw messageNotFound(partition);
  }
}
