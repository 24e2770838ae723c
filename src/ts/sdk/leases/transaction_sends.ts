/** Tells the `sendOnAck` messages of an inbox's handler from those of its caller and of other handlers. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { shared } from '../../common/copies.js';
import type { AckSend } from './handler_state.js';
import type { Lease } from './lease.js';

/** Identifies the transaction whose handler runs. It is a symbol, because timers and sockets retain it. */
const current_transaction = shared('current transaction', new AsyncLocalStorage<symbol>());
const OPEN_TRANSACTIONS = shared('open transactions', new Map<symbol, TransactionSends>());
/** The transaction of each message that a handler has added, until that transaction ends. */
const OWNERS = shared('owners of sends', new WeakMap<AckSend, TransactionSends>());

/** The follow-ups of one transaction of the inbox. */
export class TransactionSends {
  readonly #lease: Lease;
  readonly #key = Symbol();
  readonly #own: AckSend[] = [];
  /** The messages that have left the lease for the transaction. */
  #taken: AckSend[] = [];

  constructor(lease: Lease) {
    this.#lease = lease;
  }

  /** Adds a message to the ack of a lease, and notes whether a handler of that lease is the caller. */
  static add(lease: Lease, send: AckSend): void {
    lease.handler.sends = [...(lease.handler.sends ?? []), send];
    const key = current_transaction.getStore();
    const owner = key && OPEN_TRANSACTIONS.get(key);
    owner?.adopt(lease, send);
  }

  /** Notes a message of this transaction's handler. Another copy of the package may be the caller. */
  adopt(lease: Lease, send: AckSend): void {
    if (this.#lease !== lease) return;
    this.#own.push(send);
    OWNERS.set(send, this);
  }

  /** Runs the transaction. If it fails, its handler's messages are dropped, and all others stay with the ack. */
  async run<Result>(transact: () => Promise<Result>): Promise<Result> {
    OPEN_TRANSACTIONS.set(this.#key, this);
    try {
      return await current_transaction.run(this.#key, transact);
    } catch (error) {
      this.#set([...this.#taken, ...(this.#lease.handler.sends ?? [])].filter((send) => OWNERS.get(send) !== this));
      throw error;
    } finally {
      OPEN_TRANSACTIONS.delete(this.#key);
      for (const send of this.#own) OWNERS.delete(send);
    }
  }

  /** The messages that commit with this transaction: all but those of other transactions, which may still fail. */
  list(): AckSend[] | undefined {
    const sends = this.#lease.handler.sends?.filter((send) => !this.#isForeign(send));
    return sends?.length ? sends : undefined;
  }

  /** Removes the messages of `list` from the ack, and returns them. */
  take(): AckSend[] | undefined {
    const sends = this.list();
    this.#taken = sends ?? [];
    this.replace([]);
    return sends;
  }

  /** Replaces the messages of `list`. */
  replace(sends: readonly AckSend[]): void {
    this.#set([...sends, ...(this.#lease.handler.sends?.filter((send) => this.#isForeign(send)) ?? [])]);
  }

  #isForeign(send: AckSend): boolean {
    return (OWNERS.get(send) ?? this) !== this;
  }

  #set(sends: AckSend[]): void {
    this.#lease.handler.sends = sends.length > 0 ? sends : undefined;
  }
}
