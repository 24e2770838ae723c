/** Follows the status of a message through long polls. */
import { OUTBOX_ID } from '../../common/queue_api/message_fields.js';
import { now } from '../base/clock.js';
import { abortError, asPhxQueueError, PhxQueueError } from '../base/errors.js';
import { OptionReader } from '../base/options.js';
import { ConditionVariable, onAbort, pause } from '../base/waiting.js';
import type { GroupStatus } from '../formats/group_status.js';
import { pathOf, type StatusJson } from '../formats/wire.js';
import type { Session } from '../session/session.js';
import { awaitMessageId } from './outbox_ids.js';
import {
  type DedupSelector,
  type FoundJson,
  GROUP_SELECTOR_CHECK,
  groupOfSelector,
  locateMessage,
  POLL_MS_MIN,
  toGroupStatus,
} from './status.js';

/** The time between requests to a server that gives no tag, and so cannot wait for a change. */
export const UNTAGGED_POLL_MS = 1_000;

/** Options of `Queue.follow`. */
export interface FollowOptions {
  /** @default 'default' */
  readonly group?: string | undefined;
  /** Stops following, which then rejects with `aborted`. The message stays in its queue. */
  readonly signal?: AbortSignal | undefined;
}

type TaggedJson = StatusJson & { readonly status_tag?: string };

/** A message in one group. */
interface Subject {
  readonly queue: string;
  readonly group: string;
  readonly id: string;
}

const FOLLOW_OPTIONS = new OptionReader<FollowOptions>('follow', { group: 'value', signal: 'signal' }, 'refuse');
/** The feeds of each client, by the JSON of their subjects. */
const FEEDS = new WeakMap<Session, Map<string, StatusFeed>>();

/** See `Queue.follow`. */
export function followMessage<Result>(
  session: Session,
  queue: string,
  which: string | DedupSelector,
  options: FollowOptions,
): AsyncGenerator<GroupStatus<Result>, void> {
  const { group, signal } = FOLLOW_OPTIONS.read(options);
  const stop = new AbortController();

  async function* generate(): AsyncGenerator<GroupStatus<Result>, void> {
    if (signal?.aborted) throw abortError(signal);
    const forgetSignal = signal && onAbort(signal, () => stop.abort());
    try {
      const subject = await findSubject(session, queue, which, group, stop.signal);
      for await (const json of feedOf(session, subject).read(stop.signal)) yield toGroupStatus<Result>(json);
    } catch (caught) {
      if (signal?.aborted) throw abortError(signal);
      if (stop.signal.aborted) return;
      const error = asPhxQueueError(caught);
      if (error.code !== 'queue_not_found') throw error;
      throw new PhxQueueError('message_not_found', error.message, { status: error.status, cause: error });
    } finally {
      forgetSignal?.();
    }
  }

  const statuses = generate();
  const finish = statuses.return.bind(statuses);
  // A generator would return only after the next change, which may be days away.
  const stopAndFinish: typeof finish = (value) => {
    stop.abort();
    return finish(value);
  };
  return Object.assign(statuses, { return: stopAndFinish });
}

async function findSubject(
  session: Session,
  queue: string,
  which: string | DedupSelector,
  group: string | undefined,
  signal: AbortSignal,
): Promise<Subject> {
  if (typeof which === 'string') {
    const id = OUTBOX_ID.test(which) ? await awaitMessageId(session, which, signal) : which;
    return { queue, group: group ?? 'default', id };
  }
  const [path, query] = locateMessage(queue, which, GROUP_SELECTOR_CHECK);
  const found = await session.request<FoundJson>('GET', path, { query, signal });
  return { queue, group: group ?? groupOfSelector(which, found) ?? 'default', id: found.id };
}

function feedOf(session: Session, subject: Subject): StatusFeed {
  const feeds = FEEDS.get(session) ?? new Map<string, StatusFeed>();
  const key = JSON.stringify(subject);
  const feed = feeds.get(key) ?? new StatusFeed(session, subject, () => feeds.delete(key));
  FEEDS.set(session, feeds.set(key, feed));
  return feed;
}

/** The one long poll that all followers of a message share. It keeps the latest status, so a slow follower skips some. */
class StatusFeed {
  readonly #session: Session;
  readonly #poll = new AbortController();
  readonly #changes = new ConditionVariable();
  /** Is called once, when the feed takes no further followers. */
  #onEnd: (() => void) | undefined;
  #followers = 0;
  #latest: StatusJson | undefined;
  #failure: { readonly error: unknown } | undefined;

  constructor(session: Session, subject: Subject, onEnd: () => void) {
    this.#session = session;
    this.#onEnd = onEnd;
    void this.#run(subject).catch((error: unknown) => {
      this.#failure = { error };
      this.#end();
    });
  }

  /** Yields the latest status and the later ones, up to that with the outcome. */
  async *read(signal: AbortSignal): AsyncGenerator<StatusJson, void> {
    this.#followers += 1;
    let has_left = false;
    // The signal may fire while this generator is suspended, and its caller may never resume it.
    const leave = (): void => {
      if (!has_left) this.#followers -= 1;
      has_left = true;
      if (this.#followers === 0) this.#end();
      this.#changes.notify();
    };
    const forgetSignal = onAbort(signal, leave);
    try {
      for (let seen: StatusJson | undefined; seen?.outcome === undefined; ) {
        await this.#changes.until(() => this.#latest !== seen || this.#failure !== undefined || signal.aborted);
        if (signal.aborted) throw abortError(signal);
        if (this.#latest === undefined || this.#latest === seen) throw this.#failure?.error;
        seen = this.#latest;
        yield seen;
      }
    } finally {
      forgetSignal();
      leave();
    }
  }

  async #run(first: Subject): Promise<void> {
    let subject = first;
    let tag: string | undefined;
    while (this.#latest?.outcome === undefined) {
      const asked_ms = now();
      const { status_tag, ...status } = await this.#ask(subject, tag);
      if (status.replaced_by !== undefined) {
        [subject, tag] = [{ ...subject, id: status.replaced_by }, undefined];
        continue;
      }
      if (this.#latest === undefined || withoutTimes(status) !== withoutTimes(this.#latest)) this.#latest = status;
      this.#changes.notify();
      tag = status_tag;
      if (status.outcome !== undefined) this.#end();
      await pause(asked_ms + (tag === undefined ? UNTAGGED_POLL_MS : POLL_MS_MIN) - now(), this.#poll.signal);
    }
  }

  async #ask({ queue, group, id }: Subject, changed_from: string | undefined): Promise<TaggedJson> {
    const [session, poll] = [this.#session, this.#poll];
    const path = pathOf(queue, 'messages', id);
    // Only the first request may give up, so that a page shows an error instead of no status at all.
    const limit = this.#latest === undefined ? {} : { timeoutMs: Number.POSITIVE_INFINITY };
    const request = { query: { group, changed_from }, ...limit };
    try {
      return await (changed_from === undefined
        ? session.poll<TaggedJson>(queue, `${path}/status`, request, poll)
        : session.longPoll<TaggedJson>(queue, `${path}/status`, request, poll, Number.POSITIVE_INFINITY));
    } catch (error) {
      // Releases before 0.7.0 lack the route.
      if (asPhxQueueError(error).code !== 'route_not_found') throw error;
      const { groups } = await session.poll<FoundJson>(queue, path, { query: { group }, ...limit }, poll);
      const status = groups.find((each) => each.group === group);
      if (status === undefined) throw new PhxQueueError('group_not_found', `queue "${queue}" has no group "${group}"`);
      return status;
    }
  }

  #end(): void {
    this.#onEnd?.();
    this.#onEnd = undefined;
    this.#poll.abort();
    this.#changes.notify();
  }
}

/** Each extension of a lease moves `due_at`, which is no change of the status. */
function withoutTimes(status: StatusJson): string {
  return JSON.stringify({ ...status, due_at: undefined });
}
