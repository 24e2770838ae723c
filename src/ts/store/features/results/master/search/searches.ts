/**
 * This folder serves the listings with `contains` or `kind`. There is no index: a request reads the records of the next
 * messages in short steps, and builds a status only for those that match.
 */
import { withoutStack } from '../../../../../common/text/error_text.js';
import type { Init, ListMessagesRequest, MessagesResponse, QueueTarget } from '../../../../../protocol/messages.js';
import { checkInteger, QueueError } from '../../../../../protocol/queues/errors.js';
import { BATCH_BYTES_MAX, checkKey } from '../../../../../protocol/queues/limits.js';
import type { MessageState } from '../../../../../protocol/queues/methods.js';
import type { RpcCaller } from '../../../../../rpc/server/connection.js';
import { optionalHash } from '../../../../delivery/names.js';
import { reserveReply } from '../../../../delivery/reply_room.js';
import type { QueueContext } from '../../../../host/context.js';
import type { RecordReader } from '../../../../host/record_reader.js';
import type { LaneGroup } from '../../../../queue/lanes/lane_group.js';
import type { Partition } from '../../../../queue/partition.js';
import { checkListing, statusAt, waitsAt } from '../browse.js';
import { readLastErrors } from '../dead_letter_search.js';
import { finishedStatus } from '../finished.js';
import { refAt } from '../finished_order.js';
import { type Report, type Reporter, sizeInPage } from '../reports.js';
import { Candidates, type Progress } from './candidates.js';
import { RecordMatcher } from './record_matcher.js';
import { SearchBudget } from './search_budget.js';
import { nextStep, REQUEST_MS_MAX } from './steps.js';
import { TextFilter } from './text_filter.js';

/** The most places that a request examines if it has spent that time waiting for others. */
const LATE_PLACES_MAX = 1_000;

/** A checked request. */
interface Search {
  readonly target: QueueTarget;
  readonly request: ListMessagesRequest;
  readonly state: MessageState;
  readonly wait_hash: number;
  readonly until_ms: number;
}

/** What one request has found. */
interface Page {
  readonly found: readonly { readonly report: Report; readonly place: Progress }[];
  readonly bytes: number;
  readonly scanned_bytes: number;
  readonly end: Progress;
  readonly has_more: boolean;
}

/** The searches of one replica. */
export class Searches {
  /** The filter `contains` of the actions, which shares the time of the listings. */
  readonly texts: TextFilter;
  readonly #context: QueueContext;
  readonly #reader: RecordReader;
  readonly #reporter: Reporter;
  readonly #budget: SearchBudget;

  constructor(context: QueueContext, reader: RecordReader, reporter: Reporter) {
    const { environment, log } = context.options;
    this.#context = context;
    this.#reader = reader;
    this.#reporter = reporter;
    this.#budget = new SearchBudget(environment, () => {
      let commits = 0;
      for (let paxos_group = 0; paxos_group < log.groups; paxos_group += 1) commits += log.appliedThrough(paxos_group);
      return commits;
    });
    this.texts = new TextFilter(context, reader, this.#budget);
  }

  /** Handles a ListMessages request with `contains` or `kind`. */
  async list(target: QueueTarget, request: ListMessagesRequest, caller: RpcCaller): Promise<Init<MessagesResponse>> {
    const context = this.#context;
    const state = checkListing(request);
    checkKey('contains', request.contains);
    checkKey('kind', request.kind);
    checkInteger('through_ms', request.through_ms, 0);
    context.partition(target);
    const wait_hash = optionalHash('waiting_step', request.waiting_step);
    const until_ms = context.options.environment.monotonic_ms() + REQUEST_MS_MAX;
    const { found, bytes, scanned_bytes, end, has_more } = await this.#budget.run(() => {
      if (caller.gone) throw new QueueError('unavailable', 'the caller has left before its search began');
      return this.#scan({ target, request, state, wait_hash, until_ms });
    });
    // Deliveries need the same memory, so a search must not hold it while it scans.
    await reserveReply(caller, target, request.without_content && found.length > 0 ? BATCH_BYTES_MAX : bytes);
    const reports = found.map(({ report }) => report);
    const messages = (await this.#reporter.readPage(target, reports, request)).map((each, at) => ({
      position: found[at]?.place.cursor,
      ready_ms: found[at]?.place.time_ms,
      ...each,
    }));
    return {
      messages,
      scanned: end.scanned,
      scanned_bytes,
      ...(has_more && { next: end.cursor, next_ms: end.time_ms }),
    };
  }

  async #scan(search: Search): Promise<Page> {
    const { target, request, state, until_ms } = search;
    const { limits, options } = this.#context;
    const budget = this.#budget;
    await budget.pause();
    const [partition, group] = this.#find(target);
    // A client asks all partitions for finished messages at once. A few may have most, so each gets more than an equal
    // part.
    const partitions = state === 'settled' ? partition.settings.partitions : 1;
    const factor = (request.through_ms === 0 ? 1 : 2) / Math.sqrt(partitions);
    const isLate = (): boolean => options.environment.monotonic_ms() >= until_ms;
    const places_max = Math.min(
      factor * limits.searched_messages_max,
      isLate() ? LATE_PLACES_MAX : Number.POSITIVE_INFINITY,
    );
    const candidates = new Candidates(partition, group, state, request, places_max);
    const matcher = new RecordMatcher(request.contains, request.kind);
    const { refs } = candidates;
    const found: Page['found'][number][] = [];
    let examined = 0;
    let read_bytes = 0;
    let bytes = 0;
    // Without content, only counts and the time may end the page.
    const scannedBytes = (): number => (request.without_content ? 0 : read_bytes + matcher.decompressed_bytes);
    const isOver = (): boolean =>
      found.length === request.limit || scannedBytes() >= factor * limits.searched_bytes_max || isLate();
    const pageOf = (count: number): Page => {
      const end = count < refs.length ? candidates.progressAt(count - 1) : candidates.end;
      return { found, bytes, scanned_bytes: scannedBytes(), end, has_more: count < refs.length || candidates.has_more };
    };
    while (examined < refs.length && (examined === 0 || !isOver())) {
      await budget.pause();
      const step = nextStep(refs, examined, limits.search_step_bytes_max);
      for (const record of await budget.read(this.#reader.scan(target.queue_id, step))) {
        const { decompressed_bytes } = matcher;
        const match = matcher.matches(record) ? refs[examined] : undefined;
        examined += 1;
        read_bytes += record.length;
        if (match === undefined && matcher.decompressed_bytes === decompressed_bytes) continue;
        const report = match && (await this.#report(search, match.position));
        if (report !== undefined) {
          const size = sizeInPage(report, request);
          if (found.length > 0 && bytes + size > limits.page_bytes_max / partitions) return pageOf(examined - 1);
          bytes += size;
          found.push({ report, place: candidates.progressAt(examined - 1) });
        }
        if (isOver()) return pageOf(examined);
        await budget.pause();
      }
    }
    return pageOf(examined);
  }

  /** Reports on a message that has the text, unless it fails another filter, or has left the state during the read. */
  async #report({ target, request, state, wait_hash }: Search, position: number): Promise<Report | undefined> {
    const [partition, group] = this.#find(target);
    const now = this.#context.now(this.#context.paxosGroupOf(target));
    const ref = refAt(partition, position);
    const status =
      state === 'settled'
        ? ref && finishedStatus(partition, group, ref, request.outcome, now)
        : statusAt(partition, group, position, state, now);
    if (status === undefined || (wait_hash !== 0 && !waitsAt(group, status.ref.id, wait_hash))) return undefined;
    const report = this.#reporter.report(group, status);
    if (request.reason === '' || group === undefined) return report;
    const [error = ''] = await this.#budget.read(readLastErrors(this.#reader, target, group, [status.ref]));
    return withoutStack(error).includes(request.reason) ? report : undefined;
  }

  #find(target: QueueTarget): [Partition, LaneGroup | undefined] {
    const partition = this.#context.partition(target);
    return [partition, target.group_id === 0 ? undefined : partition.laneGroup(target.group_id)];
  }
}
