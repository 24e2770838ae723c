/**
 * What goes between the groups of this replica and those of the others: under which member ids it goes, and whose word it is that
 * comes. The connections know places and births, the groups know members.
 */
import type { Logger } from '../../common/logger.js';
import { assert } from '../../errors.js';
import type { BootstrapDriver } from '../bootstrap/driver.js';
import type { Group } from '../core/group.js';
import { NO_ID, replicaNumberOf } from '../core/member_ids.js';
import type { Replica } from '../replicated_log.js';
import type { GroupMessage, PeerMessage } from '../transport/codec.js';
import type { RemotePeer } from '../transport/incoming.js';
import type { Connections, TransportStats } from '../transport/transport.js';
import { asksForWrites, problemOf } from './message_check.js';
import { resolveSender } from './sender_check.js';

/** While more than this waits for a slow or full disk, peers are not listened to that bring more to write. */
const WRITES_WAITING_BYTES_MAX = 64 * 1024 * 1024;

export interface ExchangeParts {
  readonly groups: readonly Group[];
  readonly bootstrap: BootstrapDriver;
  readonly logger: Logger;
  /** Whether a group waits for its state: then its core may not know which member it is. */
  readonly isSuspended: (group: number) => boolean;
  /** Whether the configuration has a replica at a place. */
  readonly isConfigured: (place: number) => boolean;
  /** Bytes that wait for the disk. */
  readonly waiting_bytes: () => number;
  /** Whether the disk here has no room for another segment. */
  readonly lacksSpace: () => boolean;
  /** A member said this to the group. */
  readonly take: (group: number, from: number, message: PeerMessage) => void;
}

export class PeerRouter {
  readonly #parts: ExchangeParts;
  /** Places of replicas that said so last. */
  readonly #lacking_space = new Set<number>();
  #connections: Connections | null = null;

  constructor(parts: ExchangeParts) {
    this.#parts = parts;
  }

  /** From now on there are peers. */
  open(connections: Connections): void {
    this.#connections = connections;
  }

  async close(): Promise<void> {
    await this.#connections?.close();
  }

  /** This replica introduces itself anew. */
  reintroduce(): void {
    this.#connections?.reconnect();
  }

  /** This replica says what it is now. */
  tell(): void {
    this.#connections?.broadcastStatus();
  }

  /** The others are at these addresses. */
  readdress(replicas: readonly Replica[]): void {
    this.#connections?.setAddresses(replicas);
  }

  /** What was queued leaves. */
  flush(): void {
    this.#connections?.flush();
  }

  stats(): TransportStats {
    assert(this.#connections !== null, 'a started node has its connections');
    return this.#connections.stats();
  }

  get connected_peers(): number {
    return this.#connections?.stats().connected_peers ?? 0;
  }

  /**
   * For the master of a group: whether the disks of this replica and of a majority that answers have room for more. Where they have not,
   * what is left is for proposals that free some.
   */
  hasSpace(group: number): boolean {
    const core = this.#parts.groups[group];
    if (core === undefined || this.#parts.lacksSpace()) return false;
    const lacking = this.#lacking_space;
    return lacking.size === 0 || core.isQuorum((id) => core.isResponsive(id) && !lacking.has(replicaNumberOf(id)));
  }

  /** Whether the disk of the replica at a place is full: by its last message, or by the local log for this replica. */
  isDiskFull(place: number | 'self'): boolean {
    return place === 'self' ? this.#parts.lacksSpace() : this.#lacking_space.has(place);
  }

  /** Queues a message to a member; it leaves with `flush` at the latest. */
  send(group: number, to: number, message: PeerMessage): void {
    const place = replicaNumberOf(to);
    // Who joins fetches what is chosen: values that are only proposed would be a burden to it.
    if (message.type === 'accept' && this.#parts.bootstrap.isJoining(place)) return;
    const lacks_space = this.#parts.lacksSpace();
    this.#connections?.send(place, { group, from: this.#selfIn(group), to, message, lacks_space });
  }

  /** Takes a message in if it counts for somebody. */
  receive({ place, birth }: RemotePeer, said: GroupMessage): void {
    const { groups, bootstrap, logger, waiting_bytes, isConfigured, take } = this.#parts;
    const { group, message } = said;
    const core = groups[group];
    if (core === undefined) return;
    const founder = bootstrap.isInitialMember(place, birth);
    const { configurations } = core;
    const from = resolveSender({ self: this.#selfIn(group), configurations }, { place, birth, founder }, said);
    if (from === null) return;
    if (said.lacks_space === true) this.#lacking_space.add(place);
    else this.#lacking_space.delete(place);
    // Clients would not find it: it is not to lead.
    if (message.type === 'pre_vote' && !isConfigured(place)) return;
    // As if it had been lost: who asks repeats it.
    if (waiting_bytes() > WRITES_WAITING_BYTES_MAX && asksForWrites(message)) return;
    const problem = problemOf(from, message);
    if (problem === null) take(group, from, message);
    else logger.warn(`group ${group}: ignored a ${message.type} of replica ${place}: ${problem}`);
  }

  #selfIn(group: number): number {
    const { groups, bootstrap, isSuspended } = this.#parts;
    if (isSuspended(group)) return bootstrap.may_vote ? bootstrap.idIn(group) : NO_ID;
    return groups[group]?.self ?? NO_ID;
  }
}
