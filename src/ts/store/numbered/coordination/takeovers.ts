import { formatAddress, isHost } from '../../../common/net/address.js';
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import type { AddrScale, GetRequest, GroupQueue, TakeOverRequest } from '../../../protocol/messages.js';
import { RetCode } from '../../../protocol/ret_code.js';
import { ConsumerRing } from '../../../protocol/ring.js';
import type { StoreView } from '../../config/store_view.js';
import { type Refusal, refusal } from '../../shared/admission.js';
import { groupOfQueue } from '../../shared/paxos_group.js';
import { CONSUMER_GROUP_MAX } from '../queue/cursors.js';

/**
 * Maximum number of candidates, which are consumers that offer to take over the queues of an absent consumer. Further
 * consumers are refused.
 */
const CANDIDATES_MAX = 1_000;
/** Maximum weight of a candidate on the hash ring that picks the substitute. Higher weights are capped. */
const SCALE_MAX = 1_000;

/** The polling state of one queue and consumer group. */
interface Polls {
  /** When the owner last polled, or when its current long poll ends. */
  owner_polled_ms: number;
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
 * queues to take over and which to give back. Once the owner polls again, the substitute's Gets are refused, so only
 * one of the two receives items.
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
  admit(
    { queue_id, consumer_group_id, taken_over_by }: Pick<GetRequest, keyof GroupQueue | 'taken_over_by'>,
    { takeover_ms }: Pick<View, 'takeover_ms'>,
    now_ms: number,
    until_ms = now_ms,
  ): Refusal | null {
    const polls = this.#pollsOf(queue_id, consumer_group_id);
    if (taken_over_by === '') {
      polls.owner_polled_ms = until_ms;
      polls.taken_over_by = null;
      return null;
    }
    if (now_ms - polls.owner_polled_ms < takeover_ms) return refusal(RetCode.ACQUIRE_LOCK_FAIL);
    // A new master does not know which substitute the previous master chose, so it accepts the first one.
    polls.taken_over_by ??= taken_over_by;
    return polls.taken_over_by === taken_over_by ? null : refusal(RetCode.ACQUIRE_LOCK_FAIL);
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
      if (!led.has(groupOfQueue(queue_id, log.groups))) return false;
      const get = { queue_id, consumer_group_id, taken_over_by: candidate.name };
      return takeover_ms === 0 || this.admit(get, view, now_ms) !== null;
    });
    const queue_ids = view.queue_ids.filter((queue_id) => watched.has(groupOfQueue(queue_id, log.groups)));
    return { taken_over: this.#takeOver(candidate, request.store_id, queue_ids, view, now_ms), given_back };
  }

  /** Forgets the substitutes in a Paxos group that another replica leads. */
  #forgetSubstitutes(group: number, groups: number): void {
    for (const [key, polls] of this.#polls) {
      const queue_id = Math.floor(key / (CONSUMER_GROUP_MAX + 1));
      if (groupOfQueue(queue_id, groups) === group) polls.taken_over_by = null;
    }
  }

  /** Assigns substitutes to the unpolled queues among `queue_ids`, and returns the queues of this candidate. */
  #takeOver(
    { name, groups }: Candidate,
    store_id: number,
    queue_ids: readonly number[],
    view: View,
    now_ms: number,
  ): GroupQueue[] {
    const rings = new Map<number, ConsumerRing<Candidate>>();
    const taken_over: GroupQueue[] = [];
    for (const queue_id of queue_ids) {
      for (const consumer_group_id of view.groupsOf(queue_id)) {
        const polls = this.#pollsOf(queue_id, consumer_group_id);
        if (!groups.includes(consumer_group_id) || now_ms - polls.owner_polled_ms < view.takeover_ms) continue;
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
      polls = { owner_polled_ms: Number.NEGATIVE_INFINITY, taken_over_by: null };
      this.#polls.set(key, polls);
    }
    return polls;
  }
}

function candidateOf({ consumer, consumer_group_ids }: TakeOverRequest, asked_ms: number): Candidate | null {
  const { addr, scale = 0 } = consumer ?? {};
  if (addr === undefined || !isHost(addr.ip)) return null;
  const name = formatAddress(addr.ip, addr.port);
  return { name, addr, scale: Math.min(scale, SCALE_MAX), groups: consumer_group_ids, asked_ms };
}
