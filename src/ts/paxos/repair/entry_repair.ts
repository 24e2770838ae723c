/**
 * Entries that the log reports as damaged when it is opened. An entry that is known to be chosen is fetched from a peer, and the
 * new record replaces the damaged one. Until then the group has no vote here, but it serves its intact entries to peers, which
 * may lack some too. An entry that no peer can replace is corrected by its checksum if one bit has flipped. Any other damage is
 * LOG_CORRUPT.
 */
import { PhxError } from '../../errors.js';
import type { CorruptRecord, LogEngine } from '../../wal/engine.js';
import type { CorrectionPolicy } from '../../wal/repair/body_correction.js';
import type { LogRepair } from '../../wal/repair/log_repair.js';
import type { CheckpointStore } from '../checkpoint/store.js';
import { membershipOf } from '../core/value.js';
import { commitIndexOf, entriesFrom, type Gap, STATE_SLOTS } from '../storage/records.js';

/** How long peers get to supply a large entry before its checksum alone is trusted to correct it. */
export const PEER_WAIT_MS = 10_000;

/** Decides what happens to the damaged entries of each group at a start. */
export class DamagedEntries {
  readonly #log: LogEngine;
  readonly #checkpoints: CheckpointStore;
  readonly #replicas: number;
  readonly #repair: Pick<LogRepair, 'correctBody'> | undefined;
  /** By group: what was damaged when it was first looked at. */
  readonly #found = new Map<number, readonly number[]>();
  readonly #members = new Map<number, readonly number[]>();
  /** Up to where all was known to be chosen then. */
  readonly #known = new Map<number, number>();

  constructor(log: LogEngine, checkpoints: CheckpointStore, replicas: number, repair?: Pick<LogRepair, 'correctBody'>) {
    this.#log = log;
    this.#checkpoints = checkpoints;
    this.#replicas = replicas;
    this.#repair = repair;
  }

  /**
   * The first instances of a group that have to be fetched, null if none has to. Rejects with LOG_CORRUPT if what is damaged
   * may have been a vote, or cannot be fetched.
   */
  async gap(group: number): Promise<Gap | null> {
    const found = this.#found.get(group) ?? (await this.#look(group));
    this.#found.set(group, found);
    const run: number[] = [];
    for (const instance of found) {
      if (run.length > 0 && instance !== (run.at(-1) ?? 0) + 1) break;
      if (await isUnreadable(this.#log, group, instance)) run.push(instance);
    }
    const [from] = run;
    return from === undefined ? null : { from, through: run.at(-1) ?? from };
  }

  /**
   * Up to where a group can serve others that ask for the instances from `from` on, though it lacks some itself: what it knows to
   * be chosen, before the first one that is damaged. 0 if nothing was damaged.
   */
  async servableThrough(group: number, from: number): Promise<number> {
    const known = this.#known.get(group) ?? 0;
    for (const instance of this.#found.get(group) ?? []) {
      if (instance >= from && (await isUnreadable(this.#log, group, instance))) return Math.min(known, instance - 1);
    }
    return known;
  }

  /** Ids of the newest members above the checkpoint that sound entries tell of: those of the checkpoint may all be gone. */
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

  /** The instances that have to be fetched, ascending. */
  async #look(group: number): Promise<readonly number[]> {
    const first_retained = this.#checkpoints.record(group)?.first_retained ?? 0;
    const records = new Map<number, CorruptRecord>();
    for (const record of this.#log.recovery.corrupt) {
      if (record.group !== null && record.group !== group) continue;
      const { instance } = record;
      if (record.group === null || instance === null || this.#isDamagedState(group, instance))
        throw fatal(group, record);
      // Below, a durable checkpoint replaced it.
      if (instance < first_retained) continue;
      // A record whose body is sound is not what is wrong there.
      if (!(await isUnreadable(this.#log, group, instance))) throw fatal(group, record);
      records.set(instance, record);
    }
    const found = [...records.keys()].sort((a, b) => a - b);
    // From the top, because a corrected entry may say that those below it are chosen.
    for (const [instance, record] of [...records].sort(([a], [b]) => b - a)) {
      if (this.#replicas > 1 && instance <= (await this.#knownToBeChosen(group, found))) break;
      if (!(await this.#correct(record))) throw fatal(group, record);
      found.pop();
    }
    if (found.length === 0) this.#known.delete(group);
    return found;
  }

  async #correct(record: CorruptRecord): Promise<boolean> {
    return (await this.#repair?.correctBody(record, 'last_resort')) ?? false;
  }

  /** The report does not say whether a low number is an instance or the slot of a state record. */
  #isDamagedState(group: number, slot: number): boolean {
    try {
      if (slot < STATE_SLOTS) this.#log.state(group, slot);
      return false;
    } catch (error) {
      if (error instanceof PhxError && error.code === 'LOG_CORRUPT') return true;
      throw error;
    }
  }

  /** Up to where the checkpoint and the sound entries say that all is chosen. */
  async #knownToBeChosen(group: number, damaged: readonly number[]): Promise<number> {
    let known = this.#checkpoints.record(group)?.instance ?? 0;
    let from = known + 1;
    for (const until of [...damaged, Number.MAX_SAFE_INTEGER]) {
      if (until < from) continue;
      for await (const entry of entriesFrom(this.#log, group, from, until - 1)) {
        known = Math.max(known, commitIndexOf(entry));
        const roster = membershipOf(entry.value);
        if (roster !== null)
          this.#members.set(
            group,
            roster.members.map(({ id }) => id),
          );
      }
      from = until + 1;
    }
    this.#known.set(group, known);
    return known;
  }
}

/** Whether the log has an entry and cannot read it because it is damaged. */
export async function isUnreadable(log: LogEngine, group: number, instance: number): Promise<boolean> {
  try {
    await log.read(group, instance);
    return false;
  } catch (error) {
    if (error instanceof PhxError && error.code === 'LOG_CORRUPT') return true;
    throw error;
  }
}

function fatal(group: number, { segment, offset }: CorruptRecord): PhxError {
  const place = `segment ${segment} offset ${offset}`;
  return new PhxError('LOG_CORRUPT', `group ${group}: a damaged record at ${place} may have held a vote`);
}

/**
 * Which damaged bodies are corrected before the log of a replica with so many groups is opened. The large entries of those groups
 * wait for a peer's copy. The other large records are chunks of checkpoints, which have a second checksum.
 */
export function startupCorrectionPolicy(groups: number): (group: number) => CorrectionPolicy {
  return (group) => (group < groups ? 'small' : 'verified_later');
}
