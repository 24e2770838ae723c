import type { Incarnation, NodeReport } from './node_report.js';
import type { KnownPeer } from './types.js';

/** The number of incarnations that are remembered per replica number. */
const INCARNATIONS_MAX = 4;

/**
 * Remembers the highest boot count and durable progress of each peer incarnation (one lifetime of a peer's data).
 * Durable progress is a counter that grows with the votes on the peer's disk. A peer that later reports less has a
 * stale data folder. This class does no I/O: `BootstrapMachine` persists `list()`.
 */
export class PeerMemory {
  /** In the order of first contact. */
  readonly #peers = new Map<Incarnation, KnownPeer>();

  constructor(peers: readonly KnownPeer[]) {
    for (const peer of peers) this.#peers.set(peer.incarnation, peer);
  }

  list(): KnownPeer[] {
    return [...this.#peers.values()];
  }

  /** Whether a report comes from an outdated copy of a data folder that this replica has seen before. */
  isStale({ incarnation, boot_count, boot_id, durable_progress }: NodeReport): boolean {
    const known = this.#peers.get(incarnation);
    if (known === undefined || (boot_count === known.boot_count && boot_id === known.boot_id)) return false;
    return boot_count <= known.boot_count || durable_progress < known.durable_progress;
  }

  /** Whether another incarnation of `replica` has reported the same member id or a higher one. */
  hasSuccessor(replica: number, incarnation: Incarnation, member_id: number): boolean {
    return this.#othersOf(replica, incarnation).some((peer) => peer.member_id !== null && peer.member_id >= member_id);
  }

  /**
   * Records a report that is not stale. `initial` is the incarnation with which that replica bootstrapped the cluster,
   * if known. Returns whether anything changed.
   */
  remember(replica: number, report: NodeReport, initial: Incarnation | null): boolean {
    const { incarnation, boot_count, boot_id } = report;
    const known = this.#peers.get(incarnation);
    const durable_progress = Math.max(report.durable_progress, known?.durable_progress ?? 0);
    const member_id = report.member_id ?? known?.member_id ?? null;
    if (
      known?.boot_count === boot_count &&
      known.durable_progress === durable_progress &&
      known.member_id === member_id
    ) {
      return false;
    }
    this.#peers.set(incarnation, { replica, incarnation, boot_count, boot_id, durable_progress, member_id });
    this.#evict(replica, incarnation, initial);
    return true;
  }

  /** Evicts non-voters first (oldest first), then voters (lowest member id first). Always keeps `newest`. */
  #evict(replica: number, newest: Incarnation, initial: Incarnation | null): void {
    const others = this.#othersOf(replica, newest);
    const isNonVoter = (peer: KnownPeer): boolean => peer.member_id === null && peer.incarnation !== initial;
    const voters = others.filter((peer) => !isNonVoter(peer)).sort((a, b) => (a.member_id ?? 0) - (b.member_id ?? 0));
    const candidates = [...others.filter(isNonVoter), ...voters];
    const excess = Math.max(0, others.length + 1 - INCARNATIONS_MAX);
    for (const { incarnation } of candidates.slice(0, excess)) this.#peers.delete(incarnation);
  }

  #othersOf(replica: number, incarnation: Incarnation): KnownPeer[] {
    return this.list().filter((peer) => peer.replica === replica && peer.incarnation !== incarnation);
  }
}
