/**
 * Replays: the master sends consumer groups back to earlier items, which are then delivered once more. Entries of the configuration
 * are done once each: what identifies an entry is remembered in the replicated state, so no restart or failover repeats it.
 */

import { createHash } from 'node:crypto';
import type { Logger } from '../../common/logger.js';
import type { ReplayInfo } from '../../config/schema.js';
import { PhxError } from '../../errors.js';
import { commandsIn } from '../../paxos/driver/recovery.js';
import type { ReplicatedLog } from '../../paxos/replicated_log.js';
import { CURSOR_NONE, cursorFromWire } from '../queue/cursors.js';
import { CommandKind, decodeCommand } from '../state/command.js';
import type { QueueState, StoreStateMachine } from '../state/state_machine.js';
import { encodeReplay, REPLAY_ENTRIES_MAX, type ReplayEntry } from './command.js';
import { REPLAY_FEATURE } from './feature.js';
import type { ReplayRecord } from './state.js';

/** How often the configuration is looked at for entries that are not done. */
const INTERVAL_MS = 1_000;
/** Most entries of the configuration that a Paxos group remembers. */
export const IDENTITIES_MAX = 1_024;
/** Epochs that may begin between the making of a REPLAY and its application. */
const EPOCHS_BETWEEN = 1_000;

/** What to deliver again. */
export interface ReplayRequest {
  /** Empty: all. */
  readonly consumer_group_ids: readonly number[];
  /** Empty: all. */
  readonly pub_ids: readonly number[];
  /** The items behind this cursor; null: those that were added at `timestamp_s` or later. */
  readonly cursor: number | null;
  readonly timestamp_s: number;
}

export interface ReplayerOptions {
  readonly log: Pick<ReplicatedLog, 'groups' | 'mastership' | 'propose' | 'value'>;
  readonly machine: StoreStateMachine;
  /** The `replay_infos` of the configuration. */
  readonly configured: () => readonly ReplayInfo[];
  /** Whether a queue of one of these pubs (any, if empty) is for a consumer group. */
  readonly isFor: (queue_id: number, consumer_group: number, pub_ids: readonly number[]) => boolean;
  readonly logger: Logger;
  /** An error that is not an operating error. Must stop the process. */
  readonly onDefect: (error: unknown) => void;
}

/** How far the newest replay of a queue for a consumer group has come. */
export interface ReplayProgress {
  readonly queue_id: number;
  readonly consumer_group: number;
  readonly target: number;
  readonly through: number;
  /** Acknowledged up to here, as the log says. */
  readonly at: number;
  /** Items of which nobody can tell that they came again, as a rule because a replica with less history led meanwhile. */
  readonly left_out: number;
  /** Cut short: at its end, and items were left out. */
  readonly state: 'under way' | 'done' | 'cut short';
}

/** See the head of this file. */
export class Replayer {
  readonly #options: ReplayerOptions;
  #timer: NodeJS.Timeout | null = null;
  #running: Promise<void> | null = null;

  constructor(options: ReplayerOptions) {
    this.#options = options;
  }

  start(): void {
    this.#timer ??= setInterval(() => {
      this.#running ??= this.#runConfigured()
        .catch(this.#options.onDefect)
        .finally(() => {
          this.#running = null;
        });
    }, INTERVAL_MS);
    this.#timer.unref();
  }

  stop(): void {
    if (this.#timer !== null) clearInterval(this.#timer);
    this.#timer = null;
  }

  get groups(): number {
    return this.#options.log.groups;
  }

  /** Replays in the Paxos groups that this replica leads; the others are for other replicas. Rejects as `propose` and `value` do. */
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

  /** Of all replays that this replica knows of. */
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
          logger.info(`group ${group}: replay_infos entry ${identity} is done: ${entries.length} cursors went back`);
        } catch (error) {
          if (!(error instanceof PhxError)) throw error;
          logger.warn(`group ${group}: replay_infos entry ${identity} is tried again: ${error.message}`);
        }
      }
    }
  }

  async #replayGroup(group: number, identity: string, request: ReplayRequest): Promise<ReplayEntry[]> {
    const { machine, log } = this.#options;
    const entries: ReplayEntry[] = [];
    for (const queue of machine.queues()) {
      if (queue.group !== group) continue;
      const groups = this.#groupsFor(queue, request);
      if (groups.length === 0) continue;
      const target = await this.#targetOf(queue, request);
      for (const consumer_group of groups) {
        const through = queue.cursors.of(consumer_group).prev;
        // Nobody is sent forward: that would skip items.
        if (target !== null && target < through) entries.push(this.#entry(queue, consumer_group, target, through));
      }
    }
    for (let at = 0; at < entries.length || (at === 0 && identity !== ''); at += REPLAY_ENTRIES_MAX) {
      const last = at + REPLAY_ENTRIES_MAX >= entries.length;
      const command = encodeReplay(last ? identity : '', entries.slice(at, at + REPLAY_ENTRIES_MAX));
      await log.propose(group, command, REPLAY_FEATURE.level);
    }
    return entries;
  }

  /** The consumer groups that come here at all, of those that are asked for. */
  #groupsFor({ queue_id, group, cursors }: QueueState, { consumer_group_ids, pub_ids }: ReplayRequest): number[] {
    const replays = this.#options.machine.features(group).replays;
    return [...cursors.entries()]
      .filter(([consumer_group, { prev }]) => {
        const asked = consumer_group_ids.length === 0 || consumer_group_ids.includes(consumer_group);
        const has_consumed = prev > replays.expiredThrough(queue_id, consumer_group);
        return asked && has_consumed && this.#options.isFor(queue_id, consumer_group, pub_ids);
      })
      .map(([consumer_group]) => consumer_group);
  }

  #entry(queue: QueueState, consumer_group: number, target: number, through: number): ReplayEntry {
    const ledger = queue.ledger.group(consumer_group);
    const point = queue.ledger.digestAt(target);
    const epoch = point === null ? 0 : Math.max(ledger.acknowledged.epoch, ledger.replicated.epoch) + EPOCHS_BETWEEN;
    const place = { queue_id: queue.queue_id, consumer_group, target, through };
    return { ...place, epoch, point: point ?? { items: 0, a: 0, b: 0 } };
  }

  /** The cursor behind which the asked items lie, at least that of the newest item that is gone; null if there are none. */
  async #targetOf(queue: QueueState, { cursor, timestamp_s }: ReplayRequest): Promise<number | null> {
    const { index } = queue;
    const { firstCursor, lastCursor } = index;
    if (firstCursor === null) return null;
    const gone = firstCursor - 1;
    if (cursor !== null) return cursor > lastCursor ? null : Math.max(gone, cursor);
    const since_ms = timestamp_s * 1_000;
    // Between these lies the newest item that was added before that time.
    let low = gone;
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

/** When the Add came that the item at `offset` of a value belongs to. */
function addedAt(value: Uint8Array, offset: number): number {
  const command = commandsIn(value).findLast((each) => each.offset <= offset);
  const decoded = command === undefined ? null : decodeCommand(command.bytes);
  return decoded?.kind === CommandKind.add ? decoded.timestamp_ms : 0;
}

/** Equal entries are one: 16 hexadecimal digits of what they say. */
export function identityOf({ consumer_group_ids, pub_ids, cursor_id, timestamp }: ReplayInfo): string {
  const sorted = (ids: readonly number[]): number[] => [...new Set(ids)].sort((one, other) => one - other);
  const said = [sorted(consumer_group_ids), sorted(pub_ids), String(cursor_id), String(timestamp)];
  return createHash('sha256').update(JSON.stringify(said)).digest('hex').slice(0, 16);
}

function requestOf({ consumer_group_ids, pub_ids, cursor_id, timestamp }: ReplayInfo): ReplayRequest {
  const cursor = cursorFromWire(BigInt(cursor_id));
  return {
    consumer_group_ids,
    pub_ids,
    cursor: cursor === CURSOR_NONE ? null : cursor,
    timestamp_s: Number(timestamp),
  };
}
