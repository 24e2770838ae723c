/** The RPC method `Backup` of stores and lock servers (docs/internals/backup.md). It changes no replicated state. */

import { randomUUID } from 'node:crypto';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { lowerBound } from '../common/binary_search.js';
import type { Logger } from '../common/diagnostics/logger.js';
import { PhxError } from '../errors.js';
import { isCount } from '../paxos/bootstrap/node_report.js';
import type { LogPin } from '../paxos/checkpoint/store.js';
import type { PaxosNode } from '../paxos/node.js';
import { entryOf } from '../paxos/storage/records.js';
import {
  type BackupRequest,
  type CapturedGroup,
  encodeValues,
  type FollowStep,
  LOG_PAGE_BYTES_MAX,
  type MarkPositions,
  PAGE_BYTES,
  type PinRequest,
  type Positions,
  SESSION_IDLE_MS_MAX,
  type Session,
} from '../protocol/backup.js';
import { decodeJson, encodeJson } from '../protocol/member_list.js';
import type { ClusterId } from '../protocol/operator.js';
import { RetCode } from '../protocol/ret_code.js';
import type { RpcAnswer } from '../rpc/server/server.js';
import type { LogEngine } from '../wal/engine.js';
import { FollowerPins } from './follower_pins.js';

/** The longest time for which a backup keeps the log from being truncated. */
export const SESSION_MS_MAX = 12 * 3_600_000;
/** The most backups that one replica serves at a time. */
export const SESSIONS_MAX = 4;
const NO_BYTES = new Uint8Array(0);

/** The parts of a running replica that a backup reads. */
export interface BackupSource {
  readonly node: Pick<
    PaxosNode,
    'groups' | 'capture' | 'chain' | 'appliedThrough' | 'mastership' | 'not_ready_reason' | 'pinLog' | 'featureLevel'
  >;
  readonly log: Pick<LogEngine, 'readRange' | 'low_on_space' | 'stats'>;
}

/** What a replica's server adds for backup followers. */
export interface FollowerHooks {
  /** Returns the free space of the log's disk, if that is known. */
  readonly freeBytes?: () => number | undefined;
  /** Called with the time of each mark that a follower reports as stored. */
  readonly onStoredMark?: (stored_ms: number) => void;
}

type NamedCluster = ClusterId & { readonly name: string };

interface PinnedGroup {
  readonly pin: LogPin;
  /** The snapshot, followed by the retention record. */
  parts: readonly Uint8Array[];
  /** The offset at which each part ends. A large state has too many parts to add up their sizes for each page. */
  readonly ends: number[];
}

interface OpenSession {
  readonly opened_ms: number;
  used_ms: number;
  readonly groups: Map<number, PinnedGroup>;
}

/** Serves the backups that are being taken from this replica. */
export class BackupSessions {
  readonly #followers: FollowerPins;
  readonly #onStoredMark: FollowerHooks['onStoredMark'];
  readonly #cluster: NamedCluster;
  readonly #logger: Logger;
  readonly #now_ms: () => number;
  readonly #sessions = new Map<string, OpenSession>();

  constructor(cluster: NamedCluster, logger: Logger, now_ms: () => number, hooks: FollowerHooks = {}) {
    this.#followers = new FollowerPins(logger, now_ms, hooks.freeBytes);
    this.#onStoredMark = hooks.onStoredMark;
    this.#cluster = cluster;
    this.#logger = logger;
    this.#now_ms = now_ms;
  }

  /** Answers a call. `source` is null while the replica reads its log. */
  async answer(body: Uint8Array, source: BackupSource | null): Promise<RpcAnswer> {
    try {
      const request = decodeJson<BackupRequest>(body);
      check(request.topic_id === this.#cluster.topic_id, 'the replica serves another topic');
      check(request.id === this.#cluster.id, 'the node belongs to another store or service');
      check(source !== null, 'the node is reading its log');
      return { result: RetCode.OK, body: [await this.#step(request, source)] };
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      return { result: RetCode.ARG, body: [Buffer.from(error.message)] };
    }
  }

  /** Ends the sessions and the followers' pins that must no longer keep the log. Call it periodically. */
  expire({ log }: BackupSource): void {
    this.#followers.expire(log);
    const now_ms = this.#now_ms();
    for (const [id, { opened_ms, used_ms }] of this.#sessions) {
      let reason = log.low_on_space ? 'the disk is full' : '';
      if (now_ms - used_ms > SESSION_IDLE_MS_MAX) reason = 'its client has stopped reading';
      if (now_ms - opened_ms > SESSION_MS_MAX) reason = 'it has reached its time limit';
      if (reason === '') continue;
      this.#logger.warn({ reason }, 'ended an unfinished backup');
      this.#close(id);
    }
  }

  async #step(request: BackupRequest, source: BackupSource): Promise<Uint8Array> {
    if (request.step === 'positions') return encodeJson(positionsOf(source));
    if (request.step === 'open') return encodeJson(await this.#open(source));
    if (request.step === 'mark' || request.step === 'log' || request.step === 'unpin')
      return this.#followStep(request, source);
    const session = this.#sessions.get(request.session);
    check(session !== undefined, 'the node has ended the backup: it restarted, its disk is full, or time ran out');
    session.used_ms = this.#now_ms();
    if (request.step === 'close') this.#close(request.session);
    if (request.step === 'close' || request.step === 'keep') return NO_BYTES;
    const pinned = 'group' in request ? session.groups.get(request.group) : undefined;
    switch (request.step) {
      case 'release':
        pinned?.pin.release();
        session.groups.delete(request.group);
        return NO_BYTES;
      case 'state':
        check(pinned !== undefined && isCount(request.offset), 'the group or the offset is invalid');
        return pageOf(pinned, request.offset);
      case 'values':
        check(pinned !== undefined && isCount(request.from) && isCount(request.through), 'the range is invalid');
        return readValues(source, pinned.pin, request.from, request.through);
      default:
        throw new PhxError('UNSUPPORTED', 'the step is unknown');
    }
  }

  async #followStep(request: FollowStep, source: BackupSource): Promise<Uint8Array> {
    const { node } = source;
    if (request.step === 'unpin') {
      this.#followers.remove(request.pin);
      return NO_BYTES;
    }
    if (request.step === 'log') {
      const { group, from, through, bytes_max = PAGE_BYTES } = request;
      check([group, from, through, bytes_max].every(isCount) && group < node.groups, 'the range is invalid');
      const page_bytes = Math.min(Math.max(PAGE_BYTES, bytes_max), LOG_PAGE_BYTES_MAX);
      return encodeValues((await readApplied(source, group, from, through, page_bytes)) ?? []);
    }
    if (request.pin !== undefined) {
      check(isPinRequest(request.pin), 'the pin is invalid');
      const { from, stored_ms } = request.pin;
      // Other Paxos groups mean that the store was replaced, which the follower learns only from a mark.
      if (from === undefined || from.length === node.groups) this.#followers.pin(request.pin, source);
      if (stored_ms !== undefined) this.#onStoredMark?.(stored_ms);
    }
    const levels = Array.from({ length: node.groups }, (_, group) => node.featureLevel(group));
    return encodeJson({ cluster: this.#cluster.name, levels, ...positionsOf(source) } satisfies MarkPositions);
  }

  async #open({ node, log }: BackupSource): Promise<Session> {
    check(this.#sessions.size < SESSIONS_MAX, `the node already serves ${SESSIONS_MAX} backups`);
    check(!log.low_on_space, "the node's disk is full");
    const id = randomUUID();
    const session: OpenSession = { opened_ms: this.#now_ms(), used_ms: this.#now_ms(), groups: new Map() };
    this.#sessions.set(id, session);
    const groups: CapturedGroup[] = [];
    try {
      for (let group = 0; group < node.groups; group += 1) {
        check(this.#sessions.has(id), 'the node has ended the backup');
        const capture = node.capture(group);
        check(capture !== null, 'the node is catching up');
        const { instance, chain, first_needed, retention, pin } = capture;
        const pinned: PinnedGroup = { pin, parts: [], ends: [] };
        session.groups.set(group, pinned);
        const state = await capture.state;
        pinned.parts = [...state, ...retention];
        for (const { length } of pinned.parts) pinned.ends.push((pinned.ends.at(-1) ?? 0) + length);
        const sizes = { state_bytes: sizeOf(state), retention_bytes: sizeOf(retention) };
        groups.push({ first_cut: { instance, chain }, first_needed, ...sizes });
        await nextTurn();
      }
    } catch (error) {
      this.#close(id);
      throw error;
    }
    this.#logger.info('serving a backup');
    return { session: id, cluster: this.#cluster.name, groups };
  }

  #close(id: string): void {
    const groups = this.#sessions.get(id)?.groups.values() ?? [];
    this.#sessions.delete(id);
    for (const { pin } of groups) pin.release();
  }
}

function positionsOf({ node }: BackupSource): Positions {
  let is_ready = node.not_ready_reason === '';
  const groups = Array.from({ length: node.groups }, (_, group) => {
    const cut = { instance: node.appliedThrough(group), chain: node.chain(group) };
    // The lease is checked after the read, so a master's cut includes every write that has been acknowledged.
    const { role } = node.mastership(group);
    is_ready &&= role !== 'unknown';
    return { is_master: role === 'master', ...cut };
  });
  return { is_ready, groups };
}

function isPinRequest(pin: PinRequest): boolean {
  const { id, from, stored_ms = 0 } = pin ?? {};
  const has_instances = from === undefined || (Array.isArray(from) && from.every(isCount));
  return typeof id === 'string' && has_instances && isCount(stored_ms);
}

async function readValues(source: BackupSource, pin: LogPin, from: number, through: number): Promise<Buffer> {
  check(from >= pin.from, 'the range is invalid');
  const values = await readApplied(source, pin.group, from, through);
  // A replica that has installed a peer's checkpoint meanwhile lacks the entries before it.
  check(values !== null, 'the node fell behind and skipped a part of the log');
  return encodeValues(values);
}

/** Resolves to one page of the values that the replica has applied, or to null if its log lacks some of them. */
async function readApplied(
  { node, log }: BackupSource,
  group: number,
  from: number,
  through: number,
  bytes_max = PAGE_BYTES,
): Promise<Uint8Array[] | null> {
  const last = Math.min(through, node.appliedThrough(group));
  if (from > last) return [];
  const entries = await log.readRange(group, from, last, bytes_max);
  const is_complete = entries.length > 0 && entries.every(({ instance }, index) => instance === from + index);
  return is_complete ? entries.map(({ instance, body }) => entryOf(instance, body).value) : null;
}

function pageOf({ parts, ends }: PinnedGroup, offset: number): Buffer {
  const partAt = (byte: number): number => lowerBound(0, ends.length, (index) => (ends[index] ?? 0) <= byte);
  const first = partAt(offset);
  const slices = parts.slice(first, partAt(offset + PAGE_BYTES) + 1).map((part, index) => {
    const start = ends[first + index - 1] ?? 0;
    return part.subarray(Math.max(0, offset - start), offset + PAGE_BYTES - start);
  });
  return Buffer.concat(slices);
}

function sizeOf(parts: readonly Uint8Array[]): number {
  return parts.reduce((sum, { length }) => sum + length, 0);
}

function check(condition: boolean, problem: string): asserts condition {
  if (!condition) throw new PhxError('RPC_RESULT', problem);
}
