/**
 * Copies a checkpoint between replicas. The sender offers its newest checkpoint. The receiver fetches it with one part
 * in flight at a time, then stores it as its own. The log entries that the checkpoint needs are fetched separately.
 * Neither side sets timers: the caller passes the time to `tick`.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { crc32 } from '../../common/addon/checksum.js';
import type { Logger } from '../../common/diagnostics/logger.js';
import { PhxError } from '../../errors.js';
import { type CheckpointHead, payloadBytes, payloadOf, sameCheckpoint } from '../checkpoint/format.js';
import type { CheckpointPin, CheckpointStore } from '../checkpoint/store.js';
import { replicaNumberOf } from '../core/member_ids.js';
import { PART_BYTES, type SnapshotMessage } from './messages.js';

/** Sends a message to member `to`. Delivery is not guaranteed. */
export type SendSnapshotMessage = (to: number, group: number, message: SnapshotMessage) => void;

/** Limits of a `SnapshotSender`. */
export interface SnapshotSenderOptions {
  /** Maximum size of one part. At most `PART_BYTES`. */
  readonly part_bytes_max: number;
  /** Rate limit, shared by all receivers. */
  readonly bytes_per_s: number;
  /** A stream without requests for this long is closed, which unpins its checkpoint. */
  readonly idle_timeout_ms: number;
}

/** Burst allowance of the rate limit, so that a request between two ticks need not wait for the next tick. */
const BURST_MS = 100;

/** A fully sent stream counts as finished after this long. A receiver that lacks a part would have retried by then. */
const FINAL_ACK_TIMEOUT_MS = 5_000;

/** The sender limits that a node uses. */
export const DEFAULT_SNAPSHOT_SENDER_OPTIONS: SnapshotSenderOptions = {
  part_bytes_max: PART_BYTES,
  bytes_per_s: 32 * 1024 * 1024,
  idle_timeout_ms: 30_000,
};

/** The transfer of one checkpoint to one receiver. */
interface Stream {
  readonly to: number;
  readonly group: number;
  readonly pin: CheckpointPin;
  /** Time of the latest request or sent part. */
  active_at_ms: number;
  /** Offset of the requested part, or null if no request is pending. */
  offset: number | null;
  reading: boolean;
  /** Whether the last part has been sent. */
  complete: boolean;
}

/** Offers the local checkpoints to peers and serves their parts, within a rate limit. */
export class SnapshotSender {
  readonly #store: CheckpointStore;
  readonly #send: SendSnapshotMessage;
  readonly #onUnreadable: (group: number, error: unknown) => void;
  readonly #options: SnapshotSenderOptions;
  readonly #streams = new Map<string, Stream>();
  /** The time at which the parts sent so far have used up their part of the rate limit. */
  #free_at_ms = Number.NEGATIVE_INFINITY;

  /** `onUnreadable` is called when a local checkpoint cannot be read. */
  constructor(
    store: CheckpointStore,
    send: SendSnapshotMessage,
    onUnreadable: (group: number, error: unknown) => void,
    options = DEFAULT_SNAPSHOT_SENDER_OPTIONS,
  ) {
    this.#store = store;
    this.#send = send;
    this.#onUnreadable = onUnreadable;
    this.#options = options;
  }

  /** Number of open streams. Each pins a checkpoint. */
  get streams(): number {
    return this.#streams.size;
  }

  /**
   * Offers a peer the checkpoint that it is already receiving, or else the newest one. Returns false if there is none.
   * The checkpoint is pinned only on the first request, because the peer may need a newer one.
   */
  offer(to: number, group: number, now_ms: number): boolean {
    const stream = this.#streams.get(keyOf(to, group));
    // The transfer finished, but the receiver's final acknowledgement was lost.
    if (stream?.complete === true && isIdle(stream) && now_ms - stream.active_at_ms >= FINAL_ACK_TIMEOUT_MS)
      this.#end(stream);
    const record = this.#streams.get(keyOf(to, group))?.pin.record ?? this.#store.record(group);
    if (record === null) return false;
    this.#send(to, group, { type: 'snapshot_offer', head: record });
    return true;
  }

  /** Handles a request for a part, or the receiver's final acknowledgement. */
  onFetch(from: number, group: number, message: SnapshotMessage & { type: 'snapshot_fetch' }, now_ms: number): void {
    const { id, offset } = message;
    let stream = this.#streams.get(keyOf(from, group)) ?? null;
    if (stream === null) {
      // The stream is new, timed out or was lost in a restart. The requested checkpoint may still be current.
      const record = this.#store.record(group);
      stream = record !== null && sameCheckpoint(record, id) ? this.#begin(from, group, now_ms) : null;
    }
    if (stream === null || !sameCheckpoint(stream.pin.record, id)) {
      this.offer(from, group, now_ms);
      return;
    }
    stream.active_at_ms = now_ms;
    if (offset >= payloadBytes(stream.pin.record)) {
      this.#end(stream);
      return;
    }
    stream.offset = offset;
    this.#serve(stream, now_ms);
  }

  /** Sends the parts that the rate limit delayed, and closes idle streams. */
  tick(now_ms: number): void {
    for (const stream of this.#streams.values()) {
      if (isIdle(stream) && now_ms - stream.active_at_ms >= this.#options.idle_timeout_ms) this.#end(stream);
      else this.#serve(stream, now_ms);
    }
  }

  /** Closes all streams and unpins their checkpoints. */
  close(): void {
    for (const stream of this.#streams.values()) this.#end(stream);
  }

  #begin(to: number, group: number, now_ms: number): Stream | null {
    const pin = this.#store.pin(group);
    if (pin === null) return null;
    const stream = { to, group, pin, active_at_ms: now_ms, offset: null, reading: false, complete: false };
    this.#streams.set(keyOf(to, group), stream);
    return stream;
  }

  #end({ to, group, pin }: Stream): void {
    this.#streams.delete(keyOf(to, group));
    pin.release();
  }

  #serve(stream: Stream, now_ms: number): void {
    const { offset, pin } = stream;
    if (offset === null || stream.reading || now_ms + BURST_MS < this.#free_at_ms) return;
    const bytes = Math.min(this.#options.part_bytes_max, payloadBytes(pin.record) - offset);
    this.#free_at_ms = Math.max(now_ms, this.#free_at_ms) + (bytes * 1_000) / this.#options.bytes_per_s;
    stream.offset = null;
    stream.active_at_ms = now_ms;
    stream.complete = offset + bytes === payloadBytes(pin.record);
    stream.reading = true;
    this.#sendPart(stream, offset, bytes)
      .catch((error: unknown) => {
        if (this.#streams.get(keyOf(stream.to, stream.group)) !== stream) return;
        this.#onUnreadable(stream.group, error);
        this.#end(stream);
      })
      .finally(() => {
        stream.reading = false;
      });
  }

  async #sendPart({ to, group, pin }: Stream, offset: number, bytes_max: number): Promise<void> {
    const bytes = Buffer.concat(await this.#store.readAt(group, pin.record, offset, bytes_max));
    const { instance, checksum } = pin.record;
    const id = { instance, checksum };
    this.#send(to, group, { type: 'snapshot_part', id, offset, checksum: crc32(bytes), bytes });
  }
}

/** Whether the stream is waiting for its receiver, rather than for the rate limit or the disk. */
function isIdle({ offset, reading }: Stream): boolean {
  return offset === null && !reading;
}

/** Timeouts of a `SnapshotReceiver`. */
export interface SnapshotReceiverOptions {
  /** A part is requested again after this long. */
  readonly retry_ms: number;
  /** After this long without progress, another peer's offer may replace the download. */
  readonly stall_timeout_ms: number;
  /** After this long without progress, the download is abandoned. */
  readonly idle_timeout_ms: number;
}

const DEFAULT_SNAPSHOT_RECEIVER_OPTIONS: SnapshotReceiverOptions = {
  retry_ms: 1_000,
  stall_timeout_ms: 3_000,
  idle_timeout_ms: 30_000,
};

/** Dependencies of a `SnapshotReceiver`. */
export interface SnapshotReceiverDependencies {
  readonly store: CheckpointStore;
  readonly send: SendSnapshotMessage;
  /** The last applied instance, or the instance of a stored checkpoint that is still being restored. */
  readonly appliedThrough: (group: number) => number;
  /**
   * Called when a download from member `from` is complete. It fetches the entries that the checkpoint needs, suspends
   * the group, then resolves, and the checkpoint is written. Resolves to null to discard the checkpoint.
   */
  readonly prepare: (group: number, head: CheckpointHead, from: number) => Promise<InstallPlan | null>;
  /** Cancels a pending `prepare`. Returns false if it is too late to cancel. */
  readonly cancelInstall: (group: number) => boolean;
  /** Called when the disk has no space for the checkpoint. The group should resume until `prepare` is called again. */
  readonly onDiskFull: (group: number) => void;
  /** Called when the checkpoint from member `from` is durable locally. */
  readonly onInstalled: (group: number, from: number) => void;
  /** Reports a fatal error of the log. */
  readonly onFailure: (error: unknown) => void;
  readonly logger: Logger;
}

/** Local information that is stored with a received checkpoint. */
export interface InstallPlan {
  /** The local entries up to this instance hold chosen values. */
  readonly own_through: number;
}

/** The progress of a download from member `from`. */
export interface SnapshotProgress {
  readonly instance: number;
  readonly from: number;
  readonly received_bytes: number;
  readonly total_bytes: number;
}

/** Maximum number of groups that download a checkpoint at once. Each download is held in memory. */
export const DOWNLOADS_MAX = 4;

/** A checkpoint that is being received. */
interface Download {
  readonly group: number;
  readonly head: CheckpointHead;
  readonly bytes: Uint8Array;
  received_bytes: number;
  from: number;
  requested_at_ms: number;
  progress_at_ms: number;
  installing: boolean;
}

/** Downloads the checkpoints that peers offer, verifies them and writes them to the local checkpoint store. */
export class SnapshotReceiver {
  readonly #deps: SnapshotReceiverDependencies;
  readonly #options: SnapshotReceiverOptions;
  readonly #downloads = new Map<number, Download>();
  /** Complete downloads that are being installed. A later download for the same group can replace one. */
  readonly #completed = new Map<number, Download>();

  constructor(deps: SnapshotReceiverDependencies, options = DEFAULT_SNAPSHOT_RECEIVER_OPTIONS) {
    this.#deps = deps;
    this.#options = options;
  }

  /** The progress of a group's download or install, or null if there is none. */
  progress(group: number): SnapshotProgress | null {
    const download = this.#downloads.get(group) ?? this.#completed.get(group);
    if (download === undefined) return null;
    const { head, from, received_bytes, bytes } = download;
    return { instance: head.instance, from, received_bytes: received_bytes, total_bytes: bytes.length };
  }

  /** Starts or resumes the download of an offered checkpoint, if the group needs it. */
  onOffer(from: number, group: number, head: CheckpointHead, now_ms: number): void {
    if (!this.#isUseful(group, head, now_ms)) return;
    const current = this.#downloads.get(group);
    if (current !== undefined && sameCheckpoint(current.head, head)) {
      // The sender repeats its offer during a transfer.
      if (current.from === from && now_ms - current.requested_at_ms < this.#options.retry_ms) return;
      current.from = from;
      this.#requestPart(current, now_ms);
      return;
    }
    // If two peers offer different checkpoints, stay with the first until it stalls.
    if (current !== undefined && current.from !== from && !this.#isStalled(current, now_ms)) return;
    const others = new Set([...this.#downloads.keys(), ...this.#completed.keys()]);
    others.delete(group);
    if (others.size >= DOWNLOADS_MAX) return;
    const bytes = new Uint8Array(payloadBytes(head));
    const download = {
      group,
      head,
      bytes,
      received_bytes: 0,
      from,
      requested_at_ms: now_ms,
      progress_at_ms: now_ms,
      installing: false,
    };
    this.#downloads.set(group, download);
    this.#advance(download, now_ms);
  }

  /** Stores a part and requests the next one. */
  onPart(from: number, group: number, message: SnapshotMessage & { type: 'snapshot_part' }, now_ms: number): void {
    const download = this.#downloads.get(group);
    const { id, offset, checksum, bytes } = message;
    if (download === undefined || !sameCheckpoint(download.head, id)) return;
    // Ignore a part that is duplicated, late, empty or from another peer.
    if (download.from !== from || offset !== download.received_bytes || bytes.length === 0) return;
    if (bytes.length > download.bytes.length - offset || crc32(bytes) !== checksum) {
      this.#deps.logger.warn({ group, replica: replicaNumberOf(from) }, 'received a damaged checkpoint part');
      this.#requestPart(download, now_ms);
      return;
    }
    download.bytes.set(bytes, offset);
    download.received_bytes += bytes.length;
    download.progress_at_ms = now_ms;
    this.#advance(download, now_ms);
  }

  /** Records progress in fetching the entries that a group's checkpoint needs, which defers the timeouts. */
  onEntriesFetched(group: number, now_ms: number): void {
    const download = this.#completed.get(group);
    if (download !== undefined) download.progress_at_ms = now_ms;
  }

  /** Retries lost requests, abandons stalled or obsolete downloads, and retries installs that found the disk full. */
  tick(now_ms: number): void {
    const { idle_timeout_ms, retry_ms } = this.#options;
    for (const download of this.#downloads.values()) {
      const { group, head } = download;
      const is_timed_out = now_ms - download.progress_at_ms >= idle_timeout_ms;
      if (is_timed_out || head.instance <= this.#deps.appliedThrough(group)) this.#downloads.delete(group);
      else if (now_ms - download.requested_at_ms >= retry_ms) this.#advance(download, now_ms);
    }
    for (const download of this.#completed.values()) {
      const { group, head, installing } = download;
      const is_timed_out = now_ms - download.progress_at_ms >= idle_timeout_ms;
      if (installing && is_timed_out && this.#deps.cancelInstall(group)) this.#completed.delete(group);
      else if (!installing && head.instance <= this.#deps.appliedThrough(group)) this.#completed.delete(group);
      else if (!installing && now_ms - download.requested_at_ms >= retry_ms) this.#begin(download, now_ms);
    }
  }

  /**
   * Whether an offered checkpoint is ahead of both the group and any complete download. A checkpoint older than the
   * complete download is useful too if the install has stalled, because the entries that the install needs may be on no
   * reachable peer.
   */
  #isUseful(group: number, head: CheckpointHead, now_ms: number): boolean {
    if (head.instance <= this.#deps.appliedThrough(group)) return false;
    const completed = this.#completed.get(group);
    if (completed === undefined) return true;
    return (
      head.instance > completed.head.instance ||
      (head.instance < completed.head.instance && this.#isStalled(completed, now_ms))
    );
  }

  #isStalled({ progress_at_ms }: Download, now_ms: number): boolean {
    return now_ms - progress_at_ms >= this.#options.stall_timeout_ms;
  }

  #advance(download: Download, now_ms: number): void {
    if (download.received_bytes < download.bytes.length) {
      this.#requestPart(download, now_ms);
      return;
    }
    const { group } = download;
    this.#downloads.delete(group);
    if (this.#completed.get(group)?.installing === true && !this.#deps.cancelInstall(group)) return;
    this.#completed.set(group, download);
    this.#begin(download, now_ms);
  }

  #begin(download: Download, now_ms: number): void {
    download.requested_at_ms = now_ms;
    download.installing = true;
    this.#install(download).catch((error: unknown) => this.#deps.onFailure(error));
  }

  #requestPart(download: Download, now_ms: number): void {
    const { group, head, received_bytes, from } = download;
    download.requested_at_ms = now_ms;
    const id = { instance: head.instance, checksum: head.checksum };
    this.#deps.send(from, group, { type: 'snapshot_fetch', id, offset: received_bytes });
  }

  async #install(download: Download): Promise<void> {
    const { group, head, from } = download;
    const { store, prepare, onInstalled, onDiskFull, logger } = this.#deps;
    // Do not install inside the call that delivered the last part.
    await nextTurn();
    try {
      const payload = await payloadOf(head, download.bytes);
      // A request at the end of the payload acknowledges it, so that the sender can unpin the checkpoint.
      this.#requestPart(download, download.requested_at_ms);
      const plan = await prepare(group, head, from);
      if (plan === null) {
        this.#forget(download);
        return;
      }
      // `chain` is the running checksum of all values up to `instance`.
      const { instance, chain, first_needed } = head;
      await store.write(group, {
        instance,
        chain,
        first_needed,
        first_retained: first_needed,
        own_through: plan.own_through,
        configurations: [payload.configurations],
        state: [payload.state],
        retention: [payload.retention],
      });
      this.#forget(download);
      onInstalled(group, from);
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      if (error.retryable) {
        // The disk is full. Keep the download; a later tick retries the write.
        download.installing = false;
        onDiskFull(group);
        return;
      }
      this.#forget(download);
      if (error.code !== 'LOG_CORRUPT' || store.record(group)?.instance === head.instance) throw error;
      logger.warn(
        { group, replica: replicaNumberOf(from), error: error.message },
        'checkpoint does not match its offer',
      );
    }
  }

  /** Removes a complete download, unless a later one has replaced it. */
  #forget(download: Download): void {
    if (this.#completed.get(download.group) === download) this.#completed.delete(download.group);
  }
}

function keyOf(to: number, group: number): string {
  return `${group} ${to}`;
}
