/**
 * Notices that a node is cut off from the majority of a store. Its gateway then refuses that store's calls at once, so
 * that clients turn to a node on the other side. During an election the peers still answer, and calls keep waiting.
 */

import type { Logger } from '../../../common/diagnostics/logger.js';
import type { Environment } from '../../../common/time/environment.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import type { RpcAddress } from '../../../rpc/client/client.js';

const POLL_MS = 100;
/** The interval while the node is ready or has no peers. `wake` reports the loss of a master sooner. */
const RESTING_POLL_MS = 1_000;
/** A peer is silent after this many polls without an answer. A stall of this process is only one poll. */
const SILENT_POLLS = 10;

/** Dependencies of {@link Reachability}. */
export interface ReachabilityOptions {
  readonly stores: () => readonly { readonly store_id: number; readonly addrs: readonly RpcAddress[] }[];
  readonly own: RpcAddress;
  /** Whether the node's own store can serve. While it can, no peer is asked. */
  readonly isReady: () => boolean;
  /** Resolves if a peer gives any answer, and otherwise rejects within a few seconds. */
  readonly echo: (peer: RpcAddress) => Promise<unknown>;
  readonly environment: Pick<Environment, 'after'>;
  readonly logger: Logger;
}

interface Peer {
  silent_polls: number;
  is_asked: boolean;
}

/** Tracks the stores of which a node that is not ready reaches fewer than half of the nodes. */
export class Reachability {
  readonly #options: ReachabilityOptions;
  /** By "ip:port". It is empty while the node is ready. */
  readonly #peers = new Map<string, Peer>();
  readonly #cut_off = new Set<number>();
  readonly #listeners: ((silent: readonly RpcAddress[]) => void)[] = [];
  #is_resting = false;
  #cancelPoll: () => void = () => undefined;

  /** Starts to poll. */
  constructor(options: ReachabilityOptions) {
    this.#options = options;
    this.#pollAfter(POLL_MS);
  }

  isCutOff(store_id: number): boolean {
    return this.#cut_off.size > 0 && this.#cut_off.has(store_id) && !this.#options.isReady();
  }

  /** Calls the listener with a store's silent nodes whenever this node becomes cut off from that store. */
  onCutOff(listener: (silent: readonly RpcAddress[]) => void): void {
    this.#listeners.push(listener);
  }

  /** Call it when the node may have stopped being ready. */
  wake(): void {
    if (!this.#is_resting) return;
    this.#cancelPoll();
    this.#poll();
  }

  close(): void {
    this.#is_resting = false;
    this.#cancelPoll();
  }

  #pollAfter(delay_ms: number): void {
    this.#cancelPoll = this.#options.environment.after(delay_ms, () => this.#poll());
  }

  #poll(): void {
    const { stores, own, isReady, logger } = this.#options;
    const isPeer = ({ ip, port }: RpcAddress): boolean => ip !== own.ip || port !== own.port;
    const has_peers = stores().some(({ addrs }) => addrs.some(isPeer));
    this.#is_resting = !has_peers || isReady();
    this.#pollAfter(this.#is_resting ? RESTING_POLL_MS : POLL_MS);
    if (this.#is_resting) {
      this.#peers.clear();
      this.#cut_off.clear();
      return;
    }
    for (const { store_id, addrs } of stores()) {
      const silent = addrs.filter((address) => isPeer(address) && this.#ask(address).silent_polls > SILENT_POLLS);
      if (2 * silent.length <= addrs.length) this.#cut_off.delete(store_id);
      else if (!this.#cut_off.has(store_id)) {
        this.#cut_off.add(store_id);
        logger.warn({ store_id, silent: silent.length }, 'cannot reach a majority of a store; refusing its requests');
        for (const listener of this.#listeners) listener(silent);
      }
    }
  }

  /** Counts a poll, and keeps one echo in flight. */
  #ask(address: RpcAddress): Peer {
    const key = `${address.ip}:${address.port}`;
    const peer = this.#peers.get(key) ?? { silent_polls: 0, is_asked: false };
    this.#peers.set(key, peer);
    peer.silent_polls += 1;
    if (peer.is_asked) return peer;
    peer.is_asked = true;
    this.#options.echo(address).then(
      () => Object.assign(peer, { silent_polls: 0, is_asked: false }),
      () => Object.assign(peer, { is_asked: false }),
    );
    return peer;
  }
}

/** The failure of a call to a store from which this node is cut off. */
export function cutOffError(store_id: number, outcome_unknown: boolean): QueueError {
  const detail = `this node cannot reach a majority of store ${store_id}: use another node, or try again later`;
  return new QueueError('unavailable', detail, outcome_unknown);
}
