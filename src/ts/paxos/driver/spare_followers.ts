import type { Group } from '../core/group.js';
import { replicaNumberOf } from '../core/member_ids.js';
import type { Runtime } from '../runtime.js';
import type { GroupMessage } from '../transport/codec.js';

/** A new value releases a spare follower's batch if the previous one left at least this long ago. */
const BATCH_MS = 4;
/** No value waits for longer than this. */
const HOLD_MS_MAX = 5;

interface Spare {
  held: GroupMessage[];
  held_bytes: number;
  sent_at_ms: number;
  stopTimer: (() => void) | null;
}

/**
 * Sends values in batches to the *spare* followers: those whose last acceptance came after its value was chosen. Such a
 * follower then wakes up and syncs once for several values. It stops being spare as soon as a value needs its
 * acceptance, so the loss of another follower delays one commit by at most `HOLD_MS_MAX`.
 */
export class SpareFollowers {
  readonly #runtime: Pick<Runtime, 'monotonic_ms' | 'after'>;
  readonly #held_bytes_max: number;
  readonly #send: (replica: number, message: GroupMessage) => void;
  readonly #flushConnections: () => void;
  /** By replica number. */
  readonly #spares = new Map<number, Spare>();

  constructor(
    runtime: Pick<Runtime, 'monotonic_ms' | 'after'>,
    held_bytes_max: number,
    send: (replica: number, message: GroupMessage) => void,
    flushConnections: () => void,
  ) {
    this.#runtime = runtime;
    this.#held_bytes_max = held_bytes_max;
    this.#send = send;
    this.#flushConnections = flushConnections;
  }

  /** Observes that member `from` has accepted `instance`. Call it before the core counts the acceptance. */
  onAccepted(core: Pick<Group, 'chosen_through' | 'isQuorum' | 'isResponsive'>, from: number, instance: number): void {
    const replica = replicaNumberOf(from);
    const spare = this.#spares.get(replica);
    if (instance > core.chosen_through) {
      if (spare === undefined) return;
      this.#spares.delete(replica);
      this.#release(replica, spare);
      this.#flushConnections();
    } else if (spare === undefined && this.#held_bytes_max > 0) {
      const isPrompt = (id: number): boolean => id !== from && !this.#spares.has(replicaNumberOf(id));
      if (!core.isQuorum((id) => isPrompt(id) && core.isResponsive(id))) return;
      this.#spares.set(replica, { held: [], held_bytes: 0, sent_at_ms: this.#runtime.monotonic_ms(), stopTimer: null });
    }
  }

  /** Sends a message, or holds it if it proposes a value to a spare follower. */
  send(replica: number, envelope: GroupMessage): void {
    const { message } = envelope;
    const spare = message.type === 'accept' ? this.#spares.get(replica) : undefined;
    if (spare === undefined || message.type !== 'accept') {
      this.#send(replica, envelope);
      return;
    }
    spare.held.push(envelope);
    spare.held_bytes += message.value.length;
    // A batch that leaves together with a new value lets the followers compete, so the nearest ones end up prompt.
    if (spare.held_bytes >= this.#held_bytes_max || this.#runtime.monotonic_ms() - spare.sent_at_ms >= BATCH_MS) {
      this.#release(replica, spare);
    } else if (spare.stopTimer === null) {
      this.#releaseLater(replica, spare);
    }
  }

  /** Discards the held messages. */
  close(): void {
    for (const { stopTimer } of this.#spares.values()) stopTimer?.();
    this.#spares.clear();
  }

  #releaseLater(replica: number, spare: Spare): void {
    spare.stopTimer = this.#runtime.after(HOLD_MS_MAX, () => {
      this.#release(replica, spare);
      this.#flushConnections();
    });
  }

  #release(replica: number, spare: Spare): void {
    spare.stopTimer?.();
    spare.stopTimer = null;
    spare.sent_at_ms = this.#runtime.monotonic_ms();
    for (const envelope of spare.held) this.#send(replica, envelope);
    spare.held = [];
    spare.held_bytes = 0;
  }
}
