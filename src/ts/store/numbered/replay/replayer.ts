import { createHash } from 'node:crypto';
import type { Logger } from '../../../common/diagnostics/logger.js';
import { every, type Periodic } from '../../../common/time/periodic.js';
import { PhxError } from '../../../errors.js';
import { commandsIn } from '../../../paxos/driver/recovery.js';
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import type { ReplayInfo } from '../../host/config/numbered_settings.js';
import type { ReplayedQueues, StoreView } from '../../host/config/store_view.js';
import { CommandKind, decodeCommand, encodeCursors } from '../../host/state/command.js';
import type { StoreStateMachine } from '../../host/state/state_machine.js';
import { CURSOR_NONE, cursorFromWire } from '../../shared/cursor.js';
import { EMPTY_DIGEST } from '../../shared/digest.js';
import type { QueueState } from '../queue/queue_state.js';
import { encodeReplay, REPLAY_ENTRIES_MAX, type ReplayEntry } from './command.js';
import { REPLAY_FEATURE } from './feature.js';
import type { ReplayRecord } from './state.js';

/** How often the configuration is checked for pending entries, and a replay that has timed out for its outcome. */
const INTERVAL_MS = 1_000;
/**
 * Maximum number of identities (hashes of completed `replay_infos` entries) that a Paxos group records. Once it is
 * reached, configured replays do not run.
 */
const IDENTITIES_MAX = 1_024;
/**
 * Reconciliation numbers each restart of a consumer group's delivery digest with an epoch, and the highest epoch wins.
 * A replay adds this margin to the current epoch, so that it exceeds any epoch that starts while the REPLAY command is
 * in flight.
 */
const EPOCH_MARGIN = 1_000;

/** Selects the items to deliver again. */
export interface ReplayRequest extends ReplayedQueues {
  /** An empty list selects all consumer groups. */
  readonly consumer_group_ids: readonly number[];
  /** Replay the items after this cursor. If null, replay the items added at or after `timestamp_s`. */
  readonly cursor: number | null;
  readonly timestamp_s: number;
}

/** Dependencies of {@link Replayer}. */
export interface ReplayerOptions {
  readonly log: Pick<ReplicatedLog, 'groups' | 'mastership' | 'propose' | 'value'>;
  readonly machine: StoreStateMachine;
  /** The `replay_infos` of the configuration. */
  readonly configured: () => readonly ReplayInfo[];
  readonly isFor: StoreView['isFor'];
  readonly logger: Logger;
  /** Receives unexpected errors, which are bugs. Must stop the process. */
  readonly onFatal: (error: unknown) => void;
}

/** The progress of the latest replay of a queue and consumer group. Its keys and values are part of the JSON reply. */
export interface ReplayProgress {
  readonly queue_id: number;
  readonly consumer_group: number;
  readonly target: number;
  readonly through: number;
  /** The replicated acknowledged cursor. */
  readonly at: number;
  /**
   * Number of items that may not have been delivered again, usually because a replica that had already deleted them
   * became master.
   */
  readonly left_out: number;
  /** 'cut short' means that the replay reached its end but skipped items. */
  readonly state: 'under way' | 'done' | 'cut short';
}

/**
 * Proposes replays on the master, for RPC requests and for the `replay_infos` entries of the configuration. The
 * identity of each completed entry is replicated, so a restart or failover does not run it again.
 */
export class Replayer {
  readonly #options: ReplayerOptions;
  /** By Paxos group: the functions that end `is_replaying` for the proposals that have timed out. */
  readonly #in_doubt = new Map<number, (() => void)[]>();
  #timer: Periodic | null = null;
  #running: Promise<void> | null = null;

  constructor(options: ReplayerOptions) {
    this.#options = options;
  }

  start(): void {
    this.#timer ??= every(INTERVAL_MS, () => {
      this.#running ??= this.#resolveDoubts()
        .then(() => this.#runConfigured())
        .catch(this.#options.onFatal)
        .finally(() => {
          this.#running = null;
        });
    });
  }

  stop(): void {
    this.#timer?.stop();
    this.#timer = null;
  }

  get groups(): number {
    return this.#options.log.groups;
  }

  /** Runs a replay in the Paxos groups that this replica leads. Rejects if a proposal or a log read fails. */
  async replay(request: ReplayRequest): Promise<{ led_group_ids: number[]; entries: ReplayRecord[] }> {
    const { log } = this.#options;
    const entries: ReplayRecord[] = [];
    const led_group_ids: number[] = [];
    for (let group = 0; group < log.groups; group += 1) {
      if (log.mastership(group).role !== 'master') continue;
      led_group_ids.push(group);
      entries.push(...(await this.#replayGroup(group, '', request)));
    }
    return { led_group_ids, entries };
  }

  /** The progress of every replay that this replica has applied. */
  progress(): ReplayProgress[] {
    const { log, machine } = this.#options;
    const progress: ReplayProgress[] = [];
    for (let group = 0; group < log.groups; group += 1) {
      const replays = machine.features(group).replays;
      for (const record of replays.records()) {
        const { queue_id, consumer_group, through } = record;
        if (replays.expiredThrough(queue_id, consumer_group) !== CURSOR_NONE) continue;
        const at = machine.queue(queue_id)?.cursors.of(consumer_group).replicated_prev ?? CURSOR_NONE;
        const left_out = replays.skippedItems(queue_id, consumer_group);
        const end = left_out === 0 ? 'done' : 'cut short';
        progress.push({ ...record, at, left_out, state: at < through ? 'under way' : end });
      }
    }
    return progress;
  }

  async #runConfigured(): Promise<void> {
    const { log, machine, configured, logger } = this.#options;
    for (const info of configured()) {
      const identity = identityOf(info);
      for (let group = 0; group < log.groups; group += 1) {
        const { identities } = machine.features(group).replays;
        if (log.mastership(group).role !== 'master' || identities.has(identity) || identities.size >= IDENTITIES_MAX)
          continue;
        try {
          const entries = await this.#replayGroup(group, identity, requestOf(info));
          logger.info({ group, entry: identity, cursors: entries.length }, 'applied replay_infos entry');
        } catch (error) {
          if (!(error instanceof PhxError)) throw error;
          logger.warn({ group, entry: identity, error: error.message }, 'cannot apply replay_infos entry; will retry');
        }
      }
    }
  }

  async #replayGroup(group: number, identity: string, request: ReplayRequest): Promise<ReplayEntry[]> {
    const { machine } = this.#options;
    const entries: ReplayEntry[] = [];
    for (const queue of machine.queues()) {
      if (queue.group !== group) continue;
      const groups = this.#groupsFor(queue, request);
      if (groups.length === 0) continue;
      const target = await this.#targetOf(queue, request);
      if (target === null) continue;
      for (const consumer_group of groups) {
        const { prev } = queue.cursors.of(consumer_group);
        const delivered = queue.cursors.deliveredThrough(consumer_group);
        if (target < prev) entries.push(this.#entry(queue, consumer_group, target, prev));
        // Unacknowledged items may be finished too. Never move the cursor forward, because that would skip items.
        else if (target < delivered) entries.push(this.#entry(queue, consumer_group, prev, delivered));
      }
    }
    await this.#propose(group, identity, entries);
    return entries;
  }

  async #propose(group: number, identity: string, entries: readonly ReplayEntry[]): Promise<void> {
    const { machine, log } = this.#options;
    const ends = entries.map(({ queue_id }) => machine.ensureQueue(queue_id).cursors.beginReplay());
    try {
      for (let at = 0; at < entries.length || (at === 0 && identity !== ''); at += REPLAY_ENTRIES_MAX) {
        const last = at + REPLAY_ENTRIES_MAX >= entries.length;
        const command = encodeReplay(last ? identity : '', entries.slice(at, at + REPLAY_ENTRIES_MAX));
        await log.propose(group, command, REPLAY_FEATURE.level);
      }
    } catch (error) {
      // The command may still be chosen, and a cursor that is proposed behind it would undo it.
      if (error instanceof PhxError && error.code === 'PROPOSE_TIMEOUT')
        this.#in_doubt.set(group, [...(this.#in_doubt.get(group) ?? []), ...ends.splice(0)]);
      throw error;
    } finally {
      for (const end of ends) end();
    }
  }

  /**
   * Lets cursors be replicated again once a replay that has timed out is applied or can no longer be chosen. That is so when
   * a later command has been applied. A follower proposes no cursors, and applies the whole log before it is master again.
   */
  async #resolveDoubts(): Promise<void> {
    const { log } = this.#options;
    for (const [group, ends] of [...this.#in_doubt]) {
      try {
        // Unlike an empty REPLAY, this command is admitted on a full disk.
        if (log.mastership(group).role !== 'follower') await log.propose(group, encodeCursors([]));
      } catch (error) {
        if (!(error instanceof PhxError)) throw error;
        continue;
      }
      // A replay that has timed out meanwhile may lie behind that command.
      if (this.#in_doubt.get(group) !== ends) continue;
      this.#in_doubt.delete(group);
      for (const end of ends) end();
    }
  }

  /** The requested consumer groups that have received items of this queue. */
  #groupsFor({ queue_id, group, cursors }: QueueState, request: ReplayRequest): number[] {
    const { consumer_group_ids } = request;
    const replays = this.#options.machine.features(group).replays;
    return [...cursors.entries()]
      .filter(([consumer_group]) => {
        const is_requested = consumer_group_ids.length === 0 || consumer_group_ids.includes(consumer_group);
        const has_consumed =
          cursors.deliveredThrough(consumer_group) > replays.expiredThrough(queue_id, consumer_group);
        return is_requested && has_consumed && this.#options.isFor(queue_id, consumer_group, request);
      })
      .map(([consumer_group]) => consumer_group);
  }

  #entry(queue: QueueState, consumer_group: number, target: number, through: number): ReplayEntry {
    const ledger = queue.ledger.group(consumer_group);
    const point = queue.ledger.digestAt(target);
    const epoch = point === null ? 0 : Math.max(ledger.acknowledged.epoch, ledger.replicated.epoch) + EPOCH_MARGIN;
    return { queue_id: queue.queue_id, consumer_group, target, through, epoch, point: point ?? EMPTY_DIGEST };
  }

  /**
   * The cursor after which the requested items start, limited to the retained items. Null if the queue retains no items
   * or the requested cursor is beyond its newest item.
   */
  async #targetOf(queue: QueueState, { cursor, timestamp_s }: ReplayRequest): Promise<number | null> {
    const { index } = queue;
    const { firstCursor, lastCursor } = index;
    if (firstCursor === null) return null;
    const trimmed_through = firstCursor - 1;
    if (cursor !== null) return cursor > lastCursor ? null : Math.max(trimmed_through, cursor);
    const since_ms = timestamp_s * 1_000;
    // Binary search for the newest item that was added before `since_ms`.
    let low = trimmed_through;
    let high = lastCursor;
    while (low < high) {
      const entry = index.after(low + Math.floor((high - low - 1) / 2));
      if (entry === null) break;
      const value = await this.#options.log.value(queue.group, entry.instance);
      if (addedAt(value, entry.offset) < since_ms) low = entry.cursor;
      else high = low + Math.floor((high - low - 1) / 2);
    }
    return low;
  }
}

/** The timestamp of the ADD command that contains the item at `offset` of a value. */
function addedAt(value: Uint8Array, offset: number): number {
  const command = commandsIn(value).findLast((each) => each.offset <= offset);
  const decoded = command === undefined ? null : decodeCommand(command.bytes);
  return decoded?.kind === CommandKind.add ? decoded.timestamp_ms : 0;
}

/** Identifies a configuration entry by a hash of its content, so equal entries run only once. */
function identityOf({ consumer_group_ids, pub_ids, queue_ids, cursor_id, timestamp }: ReplayInfo): string {
  const sorted = (ids: readonly number[]): number[] => [...new Set(ids)].sort((one, other) => one - other);
  const fields = [sorted(consumer_group_ids), sorted(pub_ids), String(cursor_id), String(timestamp)];
  // An entry without queues keeps the hash that older releases recorded, or it would run again after an upgrade.
  if (queue_ids.length > 0) fields.push(sorted(queue_ids));
  return createHash('sha256').update(JSON.stringify(fields)).digest('hex').slice(0, 16);
}

function requestOf({ consumer_group_ids, pub_ids, queue_ids, cursor_id, timestamp }: ReplayInfo): ReplayRequest {
  const cursor = cursorFromWire(BigInt(cursor_id));
  return {
    consumer_group_ids,
    pub_ids,
    queue_ids,
    cursor: cursor === CURSOR_NONE ? null : cursor,
    timestamp_s: Number(timestamp),
  };
}
