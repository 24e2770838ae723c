import type { Logger } from '../../common/diagnostics/logger.js';
import type { ReplicatedLog } from '../../paxos/replicated_log.js';
import type { AppendTimer } from '../../paxos/storage/append_timer.js';

/** A disk is slow if its appends take this many times as long as those of a majority. */
const SLOWER_FACTOR = 4;
/** The pause between two comparisons with the peers. */
const COMPARE_MS = 2_000;
/** A disk counts as slow for this long after the last such finding, so that leadership does not flap. */
const PROBATION_MS = 60_000;

/** Options of {@link DiskWatch}. */
export interface DiskWatchOptions {
  readonly log: Pick<ReplicatedLog, 'self' | 'groups' | 'replicas' | 'mastership'> & { readonly lag_reason: string };
  readonly timer: Pick<AppendTimer, 'read' | 'clear'>;
  /** Asks a peer for the median time of its appends. Resolves to null if that is unknown. */
  readonly appendMsOf: (replica: number) => Promise<number | null>;
  /** Monotonic clock. */
  readonly now_ms: () => number;
  readonly logger: Logger;
}

/** The median append times by which a disk was last found to be slow. `/status` prints these keys. */
export interface SlowDisk {
  readonly append_ms: number;
  readonly peers_append_ms: number;
}

/**
 * Finds out whether this replica's disk is much slower than its peers'. A master answers only after its own write, so
 * such a replica should not lead. Call `poll` about once a second; it asks no peer while the disk is fast.
 */
export class DiskWatch {
  readonly #options: DiskWatchOptions;
  #slow_disk: SlowDisk | null = null;
  #faster_peers: readonly number[] = [];
  #slow_at_ms = 0;
  #due_at_ms = 0;

  constructor(options: DiskWatchOptions) {
    this.#options = options;
  }

  /** Null unless the disk is slow, or was so recently. */
  get slow_disk(): SlowDisk | null {
    return this.#slow_disk;
  }

  /** The replicas that should lead instead of this one. Empty unless the disk is slow now. */
  get faster_peers(): readonly number[] {
    return this.#faster_peers;
  }

  async poll(): Promise<void> {
    const { timer, now_ms, logger } = this.#options;
    // Catching up saturates a sound disk too.
    if (this.#isOnlyCatchingUp()) timer.clear();
    if (now_ms() < this.#due_at_ms) return;
    this.#due_at_ms = Number.POSITIVE_INFINITY;
    const found = await this.#compare();
    this.#due_at_ms = now_ms() + COMPARE_MS;
    this.#faster_peers = found?.peers ?? [];
    if (found !== null) {
      if (this.#slow_disk === null) {
        logger.warn({ ...found.times }, 'disk is much slower than those of the peers: giving up leadership');
      }
      this.#slow_disk = found.times;
      this.#slow_at_ms = now_ms();
    } else if (this.#slow_disk !== null && now_ms() - this.#slow_at_ms >= PROBATION_MS) {
      this.#slow_disk = null;
      logger.info('disk no longer counts as slow: accepting leadership again');
    }
  }

  #isOnlyCatchingUp(): boolean {
    const { log } = this.#options;
    if (log.lag_reason === '') return false;
    return !Array.from({ length: log.groups }, (_, group) => log.mastership(group).role).includes('master');
  }

  async #compare(): Promise<{ times: SlowDisk; peers: number[] } | null> {
    const { log, timer, appendMsOf } = this.#options;
    const own = timer.read();
    if (own === null || !own.is_disk_bound) return null;
    const others = log.replicas.filter(({ id }) => id !== log.self);
    const answers = await Promise.all(
      others.map(async ({ id }) => ({ id, append_ms: (await appendMsOf(id)) ?? Number.POSITIVE_INFINITY })),
    );
    const faster = answers.filter(({ append_ms }) => SLOWER_FACTOR * append_ms <= own.median_ms);
    // Without a fast majority, a commit waits for a slow disk under any master.
    if (2 * faster.length <= log.replicas.length) return null;
    const peers_append_ms = Math.ceil(Math.max(...faster.map(({ append_ms }) => append_ms)));
    return { times: { append_ms: Math.ceil(own.median_ms), peers_append_ms }, peers: faster.map(({ id }) => id) };
  }
}
