/** Keeps a worker from starting the messages that were leased before a hold took effect on the server. */
import type { HoldScope } from '../../common/queue_api/api_limits.js';
import { startTimer, stopTimer } from '../base/clock.js';
import type { Lease } from '../leases/lease.js';

/**
 * A release waits for the hold, or the server would deliver the message again at once. The wait has this limit, so that
 * the outage of one partition does not keep the messages of the others here.
 */
const RELEASE_WAIT_MS_MAX = 1_000;

/** What `PendingHolds` needs of its worker. */
export interface HoldHost {
  /** The worker's leases that no handler has seen. */
  unstarted(): Lease[];
  /** Releases the waiting leases that have a `hold_wait`. */
  releaseCovered(): void;
  /** Ends the receive in progress, and releases whatever it still delivers. */
  endReceive(): void;
}

/** The postponements in progress that hold one tenant, or the group. */
interface Pending {
  count: number;
  /** Ends each `hold_wait` that depends on them. */
  readonly waits: Set<() => void>;
}

/** The holds that the server has yet to confirm. Afterwards it enforces them alone, so a resume can end them. */
export class PendingHolds {
  readonly #host: HoldHost;
  /** By tenant. Null stands for the group. */
  readonly #pending = new Map<string | undefined | null, Pending>();

  constructor(host: HoldHost) {
    this.#host = host;
  }

  /** Takes note of a lease whose postponement with a hold has begun. */
  readonly add = (lease: Lease, scope: HoldScope): void => {
    const key = scope === 'group' ? null : lease.json.tenant;
    const pending = this.#pending.get(key) ?? { count: 0, waits: new Set() };
    this.#pending.set(key, pending);
    pending.count += 1;
    lease.whenSettled(() => {
      pending.count -= 1;
      if (pending.count > 0) return;
      // A delivery from before the hold may still be in flight, and looks like one from after a resume.
      this.#host.endReceive();
      this.#pending.delete(key);
      for (const end of pending.waits) end();
    });
    if (pending.count === 1 && this.cover(this.#host.unstarted())) this.#host.releaseCovered();
  };

  /** Sets the `hold_wait` of the leases that a pending hold covers, and returns whether there are any. */
  cover(leases: readonly Lease[]): boolean {
    if (this.#pending.size === 0) return false;
    const waits = new Map<Pending, Promise<void>>();
    for (const lease of leases) {
      const pending = this.#pending.get(null) ?? this.#pending.get(lease.json.tenant);
      if (pending === undefined) continue;
      lease.hold_wait = waits.get(pending) ?? waitFor(pending);
      waits.set(pending, lease.hold_wait);
    }
    return waits.size > 0;
  }
}

function waitFor({ waits }: Pending): Promise<void> {
  return new Promise((resolve) => {
    const end = (): void => {
      stopTimer(timer);
      waits.delete(end);
      resolve();
    };
    const timer = startTimer(end, RELEASE_WAIT_MS_MAX);
    waits.add(end);
  });
}
