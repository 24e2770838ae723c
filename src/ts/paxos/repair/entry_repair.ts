/**
 * Handles entries that the log reports as damaged when it opens. An entry that is known to be chosen is fetched from a
 * peer. Until then the group does not vote on this replica, but still serves its intact entries, because peers may have
 * damage too. An entry that no peer can replace is corrected locally if its checksum shows that exactly one bit has
 * flipped. Any other damage is LOG_CORRUPT.
 */
import { isCorruption, PhxError } from '../../errors.js';
import type { CorruptRecord, LogEngine } from '../../wal/engine.js';
import type { CorrectionPolicy } from '../../wal/repair/body_correction.js';
import type { LogRepair } from '../../wal/repair/log_repair.js';
import type { CheckpointStore } from '../checkpoint/store.js';
import { membershipOf } from '../core/value.js';
import { commitIndexOf, entriesFrom, type Gap, STATE_SLOTS } from '../storage/records.js';

/** How long peers get to supply a large entry before its checksum alone is trusted to correct it. */
export const PEER_WAIT_MS = 10_000;

/** Decides at startup whether each damaged entry is fetched from a peer, is corrected locally or is fatal. */
export class DamagedEntries {
  readonly #log: LogEngine;
  readonly #checkpoints: CheckpointStore;
  readonly #replicas: number;
  readonly #repair: Pick<LogRepair, 'correctBody'> | undefined;
  /** For each group, the damaged instances that the first scan found. */
  readonly #damaged = new Map<number, readonly number[]>();
  readonly #members = new Map<number, readonly number[]>();
  /** For each group with damage, the commit index that the first scan established. */
  readonly #commit_indexes = new Map<number, number>();

  constructor(log: LogEngine, checkpoints: CheckpointStore, replicas: number, repair?: Pick<LogRepair, 'correctBody'>) {
    this.#log = log;
    this.#checkpoints = checkpoints;
    this.#replicas = replicas;
    this.#repair = repair;
  }

  /**
   * The first range of a group's entries that must be fetched, or null. Rejects with LOG_CORRUPT if a damaged record
   * may have held a vote or cannot be fetched.
   */
  async gap(group: number): Promise<Gap | null> {
    const found = this.#damaged.get(group) ?? (await this.#scan(group));
    this.#damaged.set(group, found);
    const range: number[] = [];
    for (const instance of found) {
      if (range.length > 0 && instance !== (range.at(-1) ?? 0) + 1) break;
      if (await isUnreadable(this.#log, group, instance)) range.push(instance);
    }
    const [from] = range;
    return from === undefined ? null : { from, through: range.at(-1) ?? from };
  }

  /**
   * The last instance that a damaged group can serve to a peer that fetches from `from`: the end of the chosen prefix,
   * or the instance before the next damaged one. 0 if the group had no damage.
   */
  async servableThrough(group: number, from: number): Promise<number> {
    const commit_index = this.#commit_indexes.get(group) ?? 0;
    for (const instance of this.#damaged.get(group) ?? []) {
      if (instance >= from && (await isUnreadable(this.#log, group, instance)))
        return Math.min(commit_index, instance - 1);
    }
    return commit_index;
  }

  /**
   * The member ids in the newest intact membership entry after the checkpoint. They are needed to find a peer, because
   * the members that the checkpoint lists may all have left.
   */
  members(group: number): readonly number[] {
    return this.#members.get(group) ?? [];
  }

  /** Corrects the entries of a gap that no peer has supplied. True if at least one of them can be read now. */
  async correct(group: number, { from, through }: Gap): Promise<boolean> {
    let corrected = false;
    for (const record of this.#log.recovery.corrupt) {
      const { instance } = record;
      if (record.group !== group || instance === null || instance < from || instance > through) continue;
      if ((await isUnreadable(this.#log, group, instance)) && (await this.#correct(record))) corrected = true;
    }
    return corrected;
  }

  /** Returns the damaged instances that must be fetched, in ascending order, and corrects the others. */
  async #scan(group: number): Promise<readonly number[]> {
    const first_retained = this.#checkpoints.record(group)?.first_retained ?? 0;
    const records = new Map<number, CorruptRecord>();
    for (const record of this.#log.recovery.corrupt) {
      if (record.group !== null && record.group !== group) continue;
      const { instance } = record;
      if (record.group === null || instance === null || this.#isDamagedState(group, instance))
        throw lostVoteError(group, record);
      // A durable checkpoint has replaced the entries below `first_retained`.
      if (instance < first_retained) continue;
      // If the entry is readable, the damage is in some other record, which cannot be identified.
      if (!(await isUnreadable(this.#log, group, instance))) throw lostVoteError(group, record);
      records.set(instance, record);
    }
    const found = [...records.keys()].sort((a, b) => a - b);
    // Start with the highest instance, because a corrected entry may prove that lower ones are chosen.
    for (const [instance, record] of [...records].sort(([a], [b]) => b - a)) {
      if (this.#replicas > 1 && instance <= (await this.#findCommitIndex(group, found))) break;
      if (!(await this.#correct(record))) throw lostVoteError(group, record);
      found.pop();
    }
    if (found.length === 0) this.#commit_indexes.delete(group);
    return found;
  }

  async #correct(record: CorruptRecord): Promise<boolean> {
    return (await this.#repair?.correctBody(record, 'last_resort')) ?? false;
  }

  /** The log's recovery report does not say whether a low number is an instance or the slot of a state record. */
  #isDamagedState(group: number, slot: number): boolean {
    try {
      if (slot < STATE_SLOTS) this.#log.state(group, slot);
      return false;
    } catch (error) {
      if (isCorruption(error)) return true;
      throw error;
    }
  }

  /** The highest commit index that the checkpoint and the intact entries prove. */
  async #findCommitIndex(group: number, damaged: readonly number[]): Promise<number> {
    let commit_index = this.#checkpoints.record(group)?.instance ?? 0;
    let from = commit_index + 1;
    for (const until of [...damaged, Number.MAX_SAFE_INTEGER]) {
      if (until < from) continue;
      for await (const entry of entriesFrom(this.#log, group, from, until - 1)) {
        commit_index = Math.max(commit_index, commitIndexOf(entry));
        const ids = membershipOf(entry.value)?.members.map(({ id }) => id);
        if (ids !== undefined) this.#members.set(group, ids);
      }
      from = until + 1;
    }
    this.#commit_indexes.set(group, commit_index);
    return commit_index;
  }
}

/** Whether the log has an entry and cannot read it because it is damaged. */
export async function isUnreadable(log: LogEngine, group: number, instance: number): Promise<boolean> {
  try {
    await log.read(group, instance);
    return false;
  } catch (error) {
    if (isCorruption(error)) return true;
    throw error;
  }
}

function lostVoteError(group: number, { segment, offset }: CorruptRecord): PhxError {
  const location = `segment ${segment} offset ${offset}`;
  return new PhxError('LOG_CORRUPT', `group ${group}: a damaged record at ${location} may have held a vote`);
}

/**
 * Chooses which damaged record bodies are corrected before the log opens. `groups` is the number of Paxos groups. In
 * those groups only small records are corrected, and large entries wait for a peer's copy. Large records under higher
 * group numbers are checkpoint chunks. They are corrected too, because the checkpoint's own checksum later verifies the
 * result.
 */
export function startupCorrectionPolicy(groups: number): (group: number) => CorrectionPolicy {
  return (group) => (group < groups ? 'small' : 'verified_later');
}
