import { formatAddress, isHost } from '../../../common/net/address.js';
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import {
  type AddrScale,
  type GetRequest,
  type GroupQueue,
  SessionState,
  type TakeOverRequest,
} from '../../../protocol/messages.js';
import { RetCode } from '../../../protocol/ret_code.js';
import { ConsumerRing } from '../../../protocol/ring.js';
import type { StoreView } from '../../host/config/store_view.js';
import { type Refusal, refusal } from '../../shared/admission.js';
import { groupOfQueue } from '../../shared/paxos_group.js';
import { CONSUMER_GROUP_MAX } from '../queue/cursors.js';
import type { Precedence } from './sessions.js';

/**
 * Maximum number of candidates, which are consumers that offer to take over the queues of an absent consumer. Further
 * consumers are refused.
 */
const CANDIDATES_MAX = 1_000;
/** Maximum weight of a candidate on the hash ring that picks the substitute. Higher weights are capped. */
const SCALE_MAX = 1_000;
/** How long a queue waits for a standby or a new worker of its owner, after the owner has ended its session. */
export const SUCCESSOR_WAIT_MS = 1_000;
/** How long a substitute may still fetch from a queue that it must give back. TakeOver tells it within 2.5 s. */
export const RECALL_MS = 10_000;

type Poll = Pick<GetRequest, keyof GroupQueue | 'taken_over_by' | 'process_id' | 'session_state' | 'limit'>;

/** The polling state of one queue and consumer group. */
interface Polls {
  /** When the owner last polled, or when its current long poll ends. */
  owner_polled_ms: number;
  /** The owner's Gets have no process id, so no session keeps it apart from a substitute. */
  owner_lacks_session: boolean;
  /** Set from the graceful end of the owner's session until the owner polls again. */
  owner_left: { readonly process_id: bigint; readonly at_ms: number } | null;
  /** When a consumer last listed the queue as taken over. Followers record this too. */
  listed_ms: number;
  /** The last substitute that polled although it must give the queue back, and when it first did so. */
  recalled: { readonly name: string; readonly at_ms: number } | null;
  /** The address of the substitute, or null if the queue is not taken over. */
  taken_over_by: string | null;
}

/** A consumer that has offered to take over queues. */
interface Candidate {
  readonly name: string;
  readonly addr: NonNullable<AddrScale['addr']>;
  readonly scale: number;
  readonly groups: readonly number[];
  readonly asked_ms: number;
}

/** A period in which this replica led a Paxos group and received TakeOver requests without a long gap. */
interface Watch {
  readonly since_ms: number;
  readonly seen_ms: number;
}

/** The queues that a consumer must serve as a substitute, and those that it must give back. */
export interface TakeoverAssignment {
  readonly taken_over: readonly GroupQueue[];
  readonly given_back: readonly GroupQueue[];
}

type View = Pick<StoreView, 'takeover_ms' | 'queue_ids' | 'groupsOf'>;
type Log = Pick<ReplicatedLog, 'groups' | 'mastership'>;

/**
 * Assigns a substitute consumer to each queue whose owner (its configured consumer) has stopped polling. The master of
 * a queue remembers when the owner last polled. Consumers send TakeOver to every replica periodically, and learn which
 * queues to take over and which to give back. A substitute keeps its session (sessions.ts) until it has finished its
 * running items and acknowledged them, so an owner that returns stands by until then.
 */
export class Takeovers {
  /** By queue and consumer group. */
  readonly #polls = new Map<number, Polls>();
  readonly #candidates = new Map<string, Candidate>();
  /** By Paxos group. */
  readonly #watches = new Map<number, Watch>();

  /**
   * Records a Get, whose long poll may last until `until_ms`. Returns a refusal if the Get comes from a substitute that
   * must stop serving the queue.
   */
  admit(get: Poll, { takeover_ms }: Pick<View, 'takeover_ms'>, now_ms: number, until_ms = now_ms): Refusal | null {
    const { taken_over_by: name, process_id, limit } = get;
    const polls = this.#pollsOf(get.queue_id, get.consumer_group_id);
    if (name === '') {
      recordOwnerPoll(polls, get, until_ms);
      return null;
    }
    if (confirmSubstitute(polls, name, takeover_ms, now_ms)) return null;
    if (polls.recalled?.name !== name) polls.recalled = { name, at_ms: now_ms };
    const has_sessions = process_id !== 0n && !polls.owner_lacks_session;
    const is_handing_over = limit <= 0 || now_ms - polls.recalled.at_ms < RECALL_MS;
    return has_sessions && is_handing_over ? null : refusal(RetCode.ACQUIRE_LOCK_FAIL);
  }

  /** How an admitted Get competes for the queue's session. */
  precedenceOf(get: Poll, { takeover_ms }: Pick<View, 'takeover_ms'>, now_ms: number): Precedence {
    const { taken_over_by, owner_polled_ms, listed_ms } = this.#pollsOf(get.queue_id, get.consumer_group_id);
    if (get.taken_over_by === '') return now_ms - listed_ms < takeover_ms ? 'after_substitute' : 'equal';
    return get.taken_over_by === taken_over_by && now_ms - owner_polled_ms >= takeover_ms ? 'before_owner' : 'equal';
  }

  /** Records that a Get has ended its session. The queue of an owner then need not wait for the takeover time. */
  release({ queue_id, consumer_group_id, taken_over_by, process_id }: Poll, now_ms: number): void {
    if (taken_over_by === '') this.#pollsOf(queue_id, consumer_group_id).owner_left ??= { process_id, at_ms: now_ms };
  }

  /** Handles a TakeOver request. Returns null if it has no valid consumer address, or there are too many candidates. */
  answer(request: TakeOverRequest, view: View, log: Log, now_ms: number): TakeoverAssignment | null {
    const { takeover_ms } = view;
    const candidate = candidateOf(request, now_ms);
    for (const { name, asked_ms } of this.#candidates.values()) {
      if (name === candidate?.name || now_ms - asked_ms >= takeover_ms) this.#candidates.delete(name);
    }
    if (candidate === null || this.#candidates.size >= CANDIDATES_MAX) return null;
    this.#candidates.set(candidate.name, candidate);
    const led = new Set<number>();
    const watched = new Set<number>();
    for (let group = 0; group < log.groups; group += 1) {
      const { role } = log.mastership(group);
      // The lease may have lapsed only briefly, so keep the state.
      if (role === 'unknown') continue;
      if (role === 'master') led.add(group);
      else this.#forgetSubstitutes(group, log.groups);
      if (this.#isWatched(group, role === 'master', takeover_ms, now_ms)) watched.add(group);
    }
    const given_back = request.taken_over.filter(({ queue_id, consumer_group_id }) => {
      if (!view.groupsOf(queue_id).includes(consumer_group_id)) return true;
      const polls = this.#pollsOf(queue_id, consumer_group_id);
      polls.listed_ms = now_ms;
      if (!led.has(groupOfQueue(queue_id, log.groups))) return false;
      return takeover_ms === 0 || !confirmSubstitute(polls, candidate.name, takeover_ms, now_ms);
    });
    const isVacant = (queue_id: number, polls: Polls): boolean => {
      const group = groupOfQueue(queue_id, log.groups);
      const is_known = watched.has(group) || (led.has(group) && polls.owner_left !== null);
      return takeover_ms > 0 && is_known && isOwnerAbsent(polls, takeover_ms, now_ms);
    };
    return { taken_over: this.#takeOver(candidate, request.store_id, view, isVacant), given_back };
  }

  /** Forgets the substitutes in a Paxos group that another replica leads. */
  #forgetSubstitutes(group: number, groups: number): void {
    for (const [key, polls] of this.#polls) {
      const queue_id = Math.floor(key / (CONSUMER_GROUP_MAX + 1));
      if (groupOfQueue(queue_id, groups) !== group) continue;
      polls.taken_over_by = null;
      polls.owner_left = null;
      polls.recalled = null;
    }
  }

  /** Assigns substitutes to the vacant queues, and returns the queues of this candidate. */
  #takeOver(
    { name, groups }: Candidate,
    store_id: number,
    view: View,
    isVacant: (queue_id: number, polls: Polls) => boolean,
  ): GroupQueue[] {
    const rings = new Map<number, ConsumerRing<Candidate>>();
    const taken_over: GroupQueue[] = [];
    for (const queue_id of view.queue_ids) {
      for (const consumer_group_id of view.groupsOf(queue_id)) {
        const polls = this.#pollsOf(queue_id, consumer_group_id);
        if (!groups.includes(consumer_group_id) || !isVacant(queue_id, polls)) continue;
        const substitute = this.#candidates.get(polls.taken_over_by ?? '');
        if (substitute?.groups.includes(consumer_group_id) !== true) {
          const ring = rings.get(consumer_group_id) ?? this.#ringOf(consumer_group_id);
          rings.set(consumer_group_id, ring);
          polls.taken_over_by = ring.owner(consumer_group_id, store_id, queue_id)?.name ?? null;
        }
        if (polls.taken_over_by === name) taken_over.push({ queue_id, consumer_group_id });
      }
    }
    return taken_over;
  }

  #ringOf(consumer_group_id: number): ConsumerRing<Candidate> {
    return new ConsumerRing([...this.#candidates.values()].filter(({ groups }) => groups.includes(consumer_group_id)));
  }

  /**
   * Whether this replica has watched a Paxos group for long enough to know which owners have stopped polling. The
   * period starts with the first TakeOver request that it receives as the group's master. When all consumers start
   * together, each owner therefore has `takeover_ms` to send its first poll.
   */
  #isWatched(group: number, leads: boolean, takeover_ms: number, now_ms: number): boolean {
    const watch = this.#watches.get(group);
    this.#watches.delete(group);
    if (!leads || takeover_ms === 0) return false;
    const since_ms = watch !== undefined && now_ms - watch.seen_ms < takeover_ms ? watch.since_ms : now_ms;
    this.#watches.set(group, { since_ms, seen_ms: now_ms });
    return now_ms - since_ms >= takeover_ms;
  }

  #pollsOf(queue_id: number, consumer_group_id: number): Polls {
    const key = queue_id * (CONSUMER_GROUP_MAX + 1) + consumer_group_id;
    let polls = this.#polls.get(key);
    if (polls === undefined) {
      polls = {
        owner_polled_ms: Number.NEGATIVE_INFINITY,
        owner_lacks_session: false,
        owner_left: null,
        listed_ms: Number.NEGATIVE_INFINITY,
        recalled: null,
        taken_over_by: null,
      };
      this.#polls.set(key, polls);
    }
    return polls;
  }
}

function recordOwnerPoll(polls: Polls, { process_id, session_state }: Poll, until_ms: number): void {
  polls.owner_polled_ms = until_ms;
  polls.owner_lacks_session = process_id === 0n;
  // A late or repeated Get of the session that has ended does not show that the owner is back.
  const had_session = session_state === SessionState.SERVING || session_state === SessionState.LEAVING;
  if (had_session && polls.owner_left?.process_id === process_id) return;
  polls.owner_left = null;
  polls.taken_over_by = null;
}

function isOwnerAbsent({ owner_left, owner_polled_ms }: Polls, takeover_ms: number, now_ms: number): boolean {
  return owner_left === null ? now_ms - owner_polled_ms >= takeover_ms : now_ms - owner_left.at_ms >= SUCCESSOR_WAIT_MS;
}

/** Returns whether the consumer `name`, which acts as the queue's substitute, may keep the queue. */
function confirmSubstitute(polls: Polls, name: string, takeover_ms: number, now_ms: number): boolean {
  if (!isOwnerAbsent(polls, takeover_ms, now_ms)) return false;
  // A new master does not know which substitute the previous master chose, so it accepts the first one.
  polls.taken_over_by ??= name;
  if (polls.taken_over_by !== name) return false;
  if (polls.recalled?.name === name) polls.recalled = null;
  return true;
}

function candidateOf({ consumer, consumer_group_ids }: TakeOverRequest, asked_ms: number): Candidate | null {
  const { addr, scale = 0 } = consumer ?? {};
  if (addr === undefined || !isHost(addr.ip)) return null;
  const name = formatAddress(addr.ip, addr.port);
  return { name, addr, scale: Math.min(scale, SCALE_MAX), groups: consumer_group_ids, asked_ms };
}
