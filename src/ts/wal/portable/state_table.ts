import { PhxError } from '../../errors.js';

/** A version of a state record and its location. */
interface StoredState {
  readonly segment: number;
  readonly offset: number;
  readonly body_bytes: number;
  /** Null if the body is damaged. */
  readonly body: Buffer | null;
}

/**
 * Holds the latest durable version of each state record in memory. A state record is a small value, such as a Paxos
 * promise, that is identified by a Paxos group and a slot number.
 */
export class StateTable {
  private readonly byGroup = new Map<number, Map<number, StoredState>>();

  /** Groups that have a state record. */
  groups(): Iterable<number> {
    return this.byGroup.keys();
  }

  /**
   * Returns a copy of the latest durable body, or null.
   *
   * @throws PhxError LOG_CORRUPT if the latest version is damaged; returning an older one could break a Paxos promise
   */
  get(group: number, slot: number): Uint8Array | null {
    const record = this.latest(group, slot);
    if (record === null) return null;
    if (record.body !== null) return Uint8Array.from(record.body);
    throw new PhxError('LOG_CORRUPT', `state record of group ${group}, slot ${slot} is damaged`);
  }

  /** The latest durable version, or null. */
  latest(group: number, slot: number): StoredState | null {
    return this.byGroup.get(group)?.get(slot) ?? null;
  }

  /** Stores a version that has become durable, and returns the version that it supersedes. */
  set(group: number, slot: number, state: StoredState): StoredState | null {
    let slots = this.byGroup.get(group);
    if (slots === undefined) {
      slots = new Map();
      this.byGroup.set(group, slots);
    }
    const previous = slots.get(slot) ?? null;
    slots.set(slot, state);
    return previous;
  }
}
