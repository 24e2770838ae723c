/**
 * Queues whose consumer does not poll are served by others. The master of a queue remembers, in memory, when each consumer group polled
 * it last. Consumers ask every replica now and then; each is told which queues to take over, and which to give back because
 * their own consumer polls them again. From then on its Gets are refused: a queue is handed out to one of the two.
 */
import { isIPv4 } from 'node:net';
import type { ReplicatedLog } from '../../paxos/replicated_log.js';
import type { AddrScale, GetRequest, GroupQueue, TakeOverRequest } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import { ConsumerRing } from '../../protocol/ring.js';
import type { StoreView } from '../config/store_view.js';
import { CONSUMER_GROUP_MAX } from '../queue/cursors.js';
import { groupOfQueue } from '../queue/paxos_group.js';
import { type Refusal, refusal } from '../rpc/admission.js';

/** Consumers that may ask at a time; further ones are refused. */
const ASKERS_MAX = 1_000;
/** Points of a consumer on the ring that says who takes over; a greater weight counts as this one. */
const SCALE_MAX = 1_000;

/** Who polls a queue for a consumer group. */
interface Polls {
  /** When its own consumer did last, or until when its Get may wait. */
  own_ms: number;
  /** Who took it over, null if nobody did. */
  taken_over_by: string | null;
}

/** A consumer that would serve more. */
interface Asker {
  readonly name: string;
  readonly addr: NonNullable<AddrScale['addr']>;
  readonly scale: number;
  readonly groups: readonly number[];
  readonly asked_ms: number;
}

/** Since when this replica knows who polls the queues of a Paxos group. */
interface Watch {
  readonly since_ms: number;
  readonly seen_ms: number;
}

/** What one consumer is to do. */
export interface Takeover {
  readonly taken_over: readonly GroupQueue[];
  readonly given_back: readonly GroupQueue[];
}

type View = Pick<StoreView, 'takeover_ms' | 'queue_ids' | 'groupsOf'>;
type Log = Pick<ReplicatedLog, 'groups' | 'mastership'>;

/** See the head of this file. */
export class Takeovers {
  /** By queue and consumer group. */
  readonly #polls = new Map<number, Polls>();
  readonly #askers = new Map<string, Asker>();
  /** By Paxos group. */
  readonly #watches = new Map<number, Watch>();

  /**
   * Notes who polls, and until when the Get may wait. Returns a refusal for a consumer that took the queue over and is not to serve it any
   * more.
   */
  admit(
    { queue_id, consumer_group_id, taken_over_by }: Pick<GetRequest, keyof GroupQueue | 'taken_over_by'>,
    { takeover_ms }: Pick<View, 'takeover_ms'>,
    now_ms: number,
    until_ms = now_ms,
  ): Refusal | null {
    const polls = this.#pollsOf(queue_id, consumer_group_id);
    if (taken_over_by === '') {
      polls.own_ms = until_ms;
      polls.taken_over_by = null;
      return null;
    }
    if (now_ms - polls.own_ms < takeover_ms) return refusal(RetCode.ACQUIRE_LOCK_FAIL);
    // A new master does not know whom the one before told to serve it.
    polls.taken_over_by ??= taken_over_by;
    return polls.taken_over_by === taken_over_by ? null : refusal(RetCode.ACQUIRE_LOCK_FAIL);
  }

  /** Answers a consumer that asks what to serve in place of others; null if it does not say who it is, or too many ask. */
  answer(request: TakeOverRequest, view: View, log: Log, now_ms: number): Takeover | null {
    const { takeover_ms } = view;
    const asker = askerOf(request, now_ms);
    for (const { name, asked_ms } of this.#askers.values()) {
      if (name === asker?.name || now_ms - asked_ms >= takeover_ms) this.#askers.delete(name);
    }
    if (asker === null || this.#askers.size >= ASKERS_MAX) return null;
    this.#askers.set(asker.name, asker);
    const led = new Set<number>();
    const watched = new Set<number>();
    for (let group = 0; group < log.groups; group += 1) {
      const { role } = log.mastership(group);
      // The lease may have lapsed for a moment only.
      if (role === 'unknown') continue;
      if (role === 'master') led.add(group);
      else this.#forgetTakers(group, log.groups);
      if (this.#isWatched(group, role === 'master', takeover_ms, now_ms)) watched.add(group);
    }
    const given_back = request.taken_over.filter(({ queue_id, consumer_group_id }) => {
      if (!view.groupsOf(queue_id).includes(consumer_group_id)) return true;
      if (!led.has(groupOfQueue(queue_id, log.groups))) return false;
      const get = { queue_id, consumer_group_id, taken_over_by: asker.name };
      return takeover_ms === 0 || this.admit(get, view, now_ms) !== null;
    });
    const queue_ids = view.queue_ids.filter((queue_id) => watched.has(groupOfQueue(queue_id, log.groups)));
    return { taken_over: this.#takeOver(asker, request.store_id, queue_ids, view, now_ms), given_back };
  }

  /** Another master says by now who serves the queues of a group. */
  #forgetTakers(group: number, groups: number): void {
    for (const [key, polls] of this.#polls) {
      const queue_id = Math.floor(key / (CONSUMER_GROUP_MAX + 1));
      if (groupOfQueue(queue_id, groups) === group) polls.taken_over_by = null;
    }
  }

  /** All that `asker` is to serve of these queues in place of others. */
  #takeOver(
    { name, groups }: Asker,
    store_id: number,
    queue_ids: readonly number[],
    view: View,
    now_ms: number,
  ): GroupQueue[] {
    const rings = new Map<number, ConsumerRing<Asker>>();
    const taken_over: GroupQueue[] = [];
    for (const queue_id of queue_ids) {
      for (const consumer_group_id of view.groupsOf(queue_id)) {
        const polls = this.#pollsOf(queue_id, consumer_group_id);
        if (!groups.includes(consumer_group_id) || now_ms - polls.own_ms < view.takeover_ms) continue;
        const server = this.#askers.get(polls.taken_over_by ?? '');
        if (server?.groups.includes(consumer_group_id) !== true) {
          const ring = rings.get(consumer_group_id) ?? this.#ringOf(consumer_group_id);
          rings.set(consumer_group_id, ring);
          polls.taken_over_by = ring.owner(consumer_group_id, store_id, queue_id)?.name ?? null;
        }
        if (polls.taken_over_by === name) taken_over.push({ queue_id, consumer_group_id });
      }
    }
    return taken_over;
  }

  #ringOf(consumer_group_id: number): ConsumerRing<Asker> {
    return new ConsumerRing([...this.#askers.values()].filter(({ groups }) => groups.includes(consumer_group_id)));
  }

  /**
   * Whether polls have come here for long enough to know which ones are missing: since this replica leads, and since consumers ask, so that
   * those which start together all get their turn.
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
      polls = { own_ms: Number.NEGATIVE_INFINITY, taken_over_by: null };
      this.#polls.set(key, polls);
    }
    return polls;
  }
}

function askerOf({ consumer, consumer_group_ids }: TakeOverRequest, asked_ms: number): Asker | null {
  const { addr, scale = 0 } = consumer ?? {};
  if (addr === undefined || !isIPv4(addr.ip)) return null;
  const name = `${addr.ip}:${addr.port}`;
  return { name, addr, scale: Math.min(scale, SCALE_MAX), groups: consumer_group_ids, asked_ms };
}
