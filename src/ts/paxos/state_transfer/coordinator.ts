/**
 * Checkpoints that travel between replicas, for all groups of a node: offers the own ones, takes in those of others, fetches
 * the entries that they need, and puts the state machine where they say. While entries are fetched the group goes on. Once nothing is
 * missing it stands still, until its state is there: its core takes no part. For that nothing of others is needed. Only a
 * group whose own entries are damaged stands still until others have sent these; it serves what is sound meanwhile.
 */
import type { Logger } from '../../common/logger.js';
import { assert, PhxError } from '../../errors.js';
import type { LogEngine } from '../../wal/engine.js';
import type { CheckpointHead } from '../checkpoint/format.js';
import { decodeConfigurations } from '../checkpoint/members_format.js';
import { replicaNumberOf } from '../core/member_ids.js';
import type { Effect, Input } from '../core/types.js';
import type { GroupStatus } from '../driver/group_status.js';
import type { LocalGroups } from '../driver/recovery.js';
import { PEER_WAIT_MS } from '../repair/entry_repair.js';
import type { Gap } from '../storage/records.js';
import type { PeerMessage } from '../transport/codec.js';
import { Backfill } from './backfill.js';
import type { SnapshotMessage } from './messages.js';
import { Arrival } from './pending_install.js';
import { DEFAULT_SNAPSHOT_SENDER_OPTIONS, type Readiness, SnapshotReceiver, SnapshotSender } from './transfer.js';

export interface SnapshotsParts {
  readonly log: LogEngine;
  readonly restored: LocalGroups;
  /** Of this replica. */
  readonly place: number;
  readonly logger: Logger;
  /** Bytes of a checkpoint in one message. */
  readonly part_bytes_max: number;
  readonly monotonic_ms: () => number;
  /** Whether peers have let this replica in, so that they answer its fetches. */
  readonly takesPart: () => boolean;
  readonly send: (to: number, group: number, message: PeerMessage) => void;
  /** Reads chosen entries of a group that stands still, for others. */
  readonly serve: (group: number, fetch: Effect & { type: 'serve_fetch' }) => void;
  /** The group stands still from now on. Resolves when all that its core wrote is durable. */
  readonly settle: (group: number) => Promise<void>;
  /** The group goes on, with these inputs before any other. */
  readonly goOn: (group: number, inputs: readonly Input[]) => void;
  /** The replica has to stop. */
  readonly onFailure: (error: unknown) => void;
}

/** A group that stands still. */
interface Standstill {
  /** Its checkpoint is written, the state machine is restored from it, or entries for that are fetched. */
  phase: 'installing' | 'restoring' | 'filling';
  /** The core was there before and goes on; else it begins with what the log holds. */
  readonly goes_on: boolean;
  backfill: Backfill | null;
  /** The gap that `backfill` fetches, and since when peers could have answered. Null once a correction was tried. */
  awaited: { readonly gap: Gap; since_ms: number | null } | null;
  /** The member that is asked for entries; null: whoever comes first. */
  source: number | null;
  /** Inputs that the core has to hear of nevertheless, in their order. */
  readonly missed: Input[];
}

export class Snapshots {
  readonly #parts: SnapshotsParts;
  readonly #sender: SnapshotSender;
  readonly #receiver: SnapshotReceiver;
  readonly #standstills = new Map<number, Standstill>();
  /** Checkpoints that are here and lack entries. */
  readonly #arrivals = new Map<number, Arrival>();
  #closed = false;

  constructor(parts: SnapshotsParts) {
    const { restored, send, logger, part_bytes_max } = parts;
    this.#parts = parts;
    const onUnreadable = (group: number, error: unknown): void => {
      if (!this.#closed) logger.warn(`group ${group}: the own checkpoint cannot be read: ${String(error)}`);
    };
    const options = { ...DEFAULT_SNAPSHOT_SENDER_OPTIONS, part_bytes_max };
    this.#sender = new SnapshotSender(restored.checkpoints, send, onUnreadable, options);
    this.#receiver = new SnapshotReceiver({
      store: restored.checkpoints,
      send,
      appliedThrough: (group) => this.#appliedThrough(group),
      prepare: (group, head, from) => this.#prepare(group, head, from),
      cancelInstall: (group) => {
        const arrival = this.#arrivals.get(group);
        if (this.#standstills.has(group)) return false;
        arrival?.close();
        return arrival !== undefined;
      },
      onDiskFull: (group) => this.#waitForRoom(group),
      onInstalled: (group, from) => this.#installed(group, from),
      onFailure: (error) => this.#fail(error),
      warn: (line) => logger.warn(line),
    });
    for (const [group, gap] of restored.suspended) {
      const standstill = newStandstill('filling', false);
      this.#standstills.set(group, standstill);
      if (gap !== null) this.#fill(group, standstill, gap);
    }
  }

  /** Whether the group waits for its state. */
  isSuspended(group: number): boolean {
    return this.#standstills.has(group);
  }

  statusOf(group: number): Pick<GroupStatus, 'stands_still' | 'fetches'> {
    return { stands_still: this.#standstills.has(group), fetches: this.#arrivals.has(group) };
  }

  /** In which groups this replica takes no part, for people; empty if in all. */
  get obstacle(): string {
    const groups = [...this.#standstills.keys()].sort((a, b) => a - b);
    if (groups.length === 0) return '';
    return `it takes no part yet where a state is put in place or damaged entries are fetched: groups ${groups.join(', ')}`;
  }

  /** A replica needs what the log no longer has. False: there is nothing to offer. */
  offer(to: number, group: number): boolean {
    return this.#sender.offer(to, group, this.#parts.monotonic_ms());
  }

  receive(from: number, group: number, message: SnapshotMessage): void {
    const now_ms = this.#parts.monotonic_ms();
    switch (message.type) {
      case 'snapshot_offer':
        this.#onOffer(from, group, message, now_ms);
        break;
      case 'snapshot_fetch':
        this.#sender.onFetch(from, group, message, now_ms);
        break;
      case 'snapshot_part':
        this.#receiver.onPart(from, group, message, now_ms);
        break;
    }
  }

  /** Takes in what the core of a group must not hear, or not now. False: it shall. */
  takes(group: number, input: Input): boolean {
    const standstill = this.#standstills.get(group);
    if (standstill !== undefined) {
      this.#miss(group, standstill, input);
      return true;
    }
    if (input.type !== 'message' || input.message.type !== 'learn') return false;
    return this.#arrivals.get(group)?.takes(input.message, this.#parts.monotonic_ms()) ?? false;
  }

  #miss(group: number, standstill: Standstill, input: Input): void {
    const { missed } = standstill;
    if (input.type === 'durable' || input.type === 'clock_jump') {
      // The last one says it all.
      if (missed.at(-1)?.type === input.type) missed.pop();
      missed.push(input);
    } else if (input.type === 'voting' || input.type === 'named') {
      missed.push(input);
    } else if (input.type === 'message' && input.message.type === 'learn') {
      standstill.backfill?.onLearn(input.message.entries, this.#parts.monotonic_ms());
    } else if (input.type === 'message' && input.message.type === 'fetch') {
      const { from, through } = input.message;
      this.#serve(group, input.from, from, through).catch((error: unknown) => this.#fail(error));
    }
  }

  /** Others may lack something, too: nobody must wait for whoever waits for it. */
  async #serve(group: number, to: number, from: number, through: number): Promise<void> {
    const { restored, serve, send } = this.#parts;
    const last = Math.min(through, await restored.servableThrough(group, from));
    if (this.#closed) return;
    if (from > last) send(to, group, { type: 'learn', entries: [] });
    else serve(group, { type: 'serve_fetch', to, from, through: last });
  }

  tick(): void {
    const now_ms = this.#parts.monotonic_ms();
    this.#sender.tick(now_ms);
    this.#receiver.tick(now_ms);
    for (const [group, standstill] of this.#standstills) {
      standstill.backfill?.tick(now_ms);
      this.#correctIfOverdue(group, standstill, now_ms);
    }
    for (const arrival of this.#arrivals.values()) arrival.tick(now_ms);
  }

  /** Every copy of an entry may be damaged, so the wait for peers ends with an attempt to correct the local one. */
  #correctIfOverdue(group: number, standstill: Standstill, now_ms: number): void {
    const { awaited, backfill } = standstill;
    if (awaited === null || backfill === null || !this.#parts.takesPart()) return;
    awaited.since_ms ??= now_ms;
    if (now_ms - awaited.since_ms < PEER_WAIT_MS) return;
    standstill.awaited = null;
    this.#parts.restored
      .correct(group, awaited.gap)
      .then((corrected) => {
        if (!corrected || this.#closed || standstill.backfill !== backfill) return;
        backfill.close();
        this.#restore(group, standstill);
      })
      .catch((error: unknown) => this.#fail(error));
  }

  /** Nothing is offered, taken in or restored any more. */
  close(): void {
    this.#closed = true;
    this.#sender.close();
    for (const { backfill } of this.#standstills.values()) backfill?.close();
    for (const arrival of this.#arrivals.values()) arrival.close();
  }

  #onOffer(from: number, group: number, { head }: SnapshotMessage & { type: 'snapshot_offer' }, now_ms: number): void {
    const before = this.#receiver.progress(group);
    this.#receiver.onOffer(from, group, head, now_ms);
    const now = this.#receiver.progress(group);
    if (now === null || before?.from === now.from) return;
    const what = `the checkpoint of instance ${now.instance}, of which ${now.have_bytes} of ${now.total_bytes} bytes are here`;
    this.#parts.logger.info(`group ${group}: ${what}, comes from replica ${replicaNumberOf(now.from)}`);
  }

  #appliedThrough(group: number): number {
    const { restored } = this.#parts;
    const { applied_through } = restored.at(group);
    if (!this.#standstills.has(group)) return applied_through;
    return Math.max(applied_through, restored.checkpoints.record(group)?.instance ?? 0);
  }

  /** A checkpoint is here. Resolves once the group stands still for it; to null if it is of no use. */
  async #prepare(group: number, head: CheckpointHead, from: number): Promise<Readiness | null> {
    if (this.#closed || head.instance <= this.#appliedThrough(group)) return null;
    const standstill = this.#standstills.get(group);
    if (standstill !== undefined) return this.#supersede(group, standstill, head);
    const { restored } = this.#parts;
    const arrival = this.#arrive(group, head, from);
    restored.checkpoints.keep(group, head.first_needed);
    this.#arrivals.set(group, arrival);
    const ready = await this.#ready(group, head, arrival).finally(() => {
      if (this.#arrivals.get(group) === arrival) this.#arrivals.delete(group);
    });
    if (ready === null && !this.#arrivals.has(group)) restored.checkpoints.keep(group, null);
    return ready;
  }

  /** What stands still since the start, and fetches, goes on with the newer checkpoint: it has no vote in either case. */
  #supersede(group: number, standstill: Standstill, { first_needed }: CheckpointHead): Readiness | null {
    // While the state machine is restored from an older one nothing of that may go; afterwards this is offered again.
    if (standstill.phase !== 'filling') return null;
    standstill.backfill?.close();
    standstill.backfill = null;
    standstill.phase = 'installing';
    // Of what it needs nothing counts that does not say of itself that it is chosen: own entries may be truncated already.
    return { own_through: Math.min(this.#appliedThrough(group), first_needed - 1) };
  }

  #arrive(group: number, { first_needed, instance }: CheckpointHead, from: number): Arrival {
    const { log, logger, restored, send, monotonic_ms } = this.#parts;
    const core = restored.at(group);
    let source = from;
    return new Arrival({
      ask: (first, through, again) => {
        if (again) source = this.#sourceAfter(group, source) ?? source;
        send(source, group, { type: 'fetch', from: first, through });
      },
      onGap: ({ from: first, through }) => {
        const what = `instances ${first} to ${through}, which its checkpoint needs, are fetched`;
        logger.info(`group ${group}: ${what}; it goes on meanwhile`);
      },
      onProgress: () => this.#receiver.advanced(group, monotonic_ms()),
      onFailure: (error) => this.#fail(error),
      log,
      group,
      core,
      first_needed,
      instance,
      monotonic_ms,
    });
  }

  async #ready(group: number, head: CheckpointHead, arrival: Arrival): Promise<Readiness | null> {
    const core = this.#parts.restored.at(group);
    for (;;) {
      if (!(await this.#completed(arrival)) || this.#closed || core.applied_through >= head.instance) return null;
      const standstill = newStandstill('installing', true);
      this.#standstills.set(group, standstill);
      this.#parts.restored.suspended.set(group, null);
      // What the core has written must not come after what is written for the checkpoint.
      await this.#parts.settle(group);
      if (this.#closed) return null;
      if (arrival.isStillComplete()) break;
      this.#resume(group, standstill, []);
    }
    await arrival.writeChosen();
    return { own_through: core.applied_through };
  }

  async #completed(arrival: Arrival): Promise<boolean> {
    try {
      return await arrival.complete();
    } catch (error) {
      this.#fail(error);
      return false;
    }
  }

  /** The disk has no room for a checkpoint. */
  #waitForRoom(group: number): void {
    const standstill = this.#standstills.get(group);
    this.#parts.restored.checkpoints.keep(group, null);
    if (standstill === undefined || this.#closed) return;
    if (standstill.goes_on) this.#resume(group, standstill, []);
    else this.#restore(group, standstill);
  }

  #installed(group: number, from: number): void {
    const standstill = this.#standstills.get(group);
    assert(standstill?.phase === 'installing', 'a checkpoint is installed where the group stands still for it');
    this.#parts.restored.checkpoints.keep(group, null);
    standstill.source = from;
    this.#restore(group, standstill);
  }

  #restore(group: number, standstill: Standstill): void {
    standstill.phase = 'restoring';
    standstill.backfill = null;
    const restored = standstill.goes_on ? this.#restoreState(group) : this.#restoreGroup(group);
    restored
      .then((result) => {
        if (this.#closed) return;
        if ('gap' in result) this.#fill(group, standstill, result.gap);
        else this.#goOn(group, standstill, result.inputs);
      })
      .catch((error: unknown) => this.#fail(error));
  }

  /** Replaces the state below a core that goes on. */
  async #restoreState(group: number): Promise<{ gap: Gap } | { inputs: Input[] }> {
    const { checkpoint, gap } = await this.#parts.restored.restoreCheckpoint(group);
    if (gap !== null) return { gap };
    assert(checkpoint !== null, 'a group stands still for a checkpoint');
    const { instance: through, chain, first_needed: retained_from } = checkpoint.record;
    const configurations = decodeConfigurations(checkpoint.payload.configurations);
    const snapshot = { through, chain, configurations, retained_from };
    return { inputs: [{ type: 'snapshot_installed', snapshot }] };
  }

  /** Begins a group as a start does. */
  async #restoreGroup(group: number): Promise<{ gap: Gap } | { inputs: Input[] }> {
    const { core, gap } = await this.#parts.restored.restore(group);
    if (gap !== null) return { gap };
    if (!this.#closed) this.#parts.restored.begin(group, core);
    return { inputs: [] };
  }

  #fill(group: number, standstill: Standstill, gap: Gap): void {
    const { log, logger, restored, send } = this.#parts;
    const checkpoint = restored.checkpoints.record(group);
    const foreign = checkpoint !== null && gap.from > checkpoint.own_through && gap.through <= checkpoint.instance;
    const why = foreign ? 'which its checkpoint needs' : 'which are damaged';
    const what = `instances ${gap.from} to ${gap.through}, ${why}, are fetched`;
    logger.info(`group ${group}: ${what}; it takes no part until then`);
    standstill.phase = 'filling';
    standstill.awaited = { gap, since_ms: null };
    standstill.backfill = new Backfill({
      log,
      group,
      gap,
      ask: (from, through, again) => {
        if (again || standstill.source === null) standstill.source = this.#sourceAfter(group, standstill.source);
        if (standstill.source !== null) send(standstill.source, group, { type: 'fetch', from, through });
      },
      shouldWrite: () => true,
      onDone: () => this.#restore(group, standstill),
      onFailure: (error) => this.#fail(error),
    });
  }

  /** The member at another place that is asked after this one, null if there is none. */
  #sourceAfter(group: number, source: number | null): number | null {
    const { restored, place } = this.#parts;
    const others = restored.membersToAsk(group).filter((id) => replicaNumberOf(id) !== place);
    return others[(source === null ? 0 : others.indexOf(source) + 1) % others.length] ?? null;
  }

  #goOn(group: number, standstill: Standstill, inputs: readonly Input[]): void {
    const { restored, logger } = this.#parts;
    const instance = restored.checkpoints.record(group)?.instance ?? 0;
    logger.info(`group ${group}: goes on behind the checkpoint of instance ${instance}`);
    this.#resume(group, standstill, inputs);
  }

  #resume(group: number, { missed }: Standstill, inputs: readonly Input[]): void {
    const { restored, goOn } = this.#parts;
    this.#standstills.delete(group);
    restored.suspended.delete(group);
    goOn(group, [...inputs, ...missed]);
  }

  #fail(error: unknown): void {
    // A log that is closed with the node.
    if (this.#closed && error instanceof PhxError) return;
    this.#parts.onFailure(error);
  }
}

function newStandstill(phase: Standstill['phase'], goes_on: boolean): Standstill {
  return { phase, goes_on, backfill: null, awaited: null, source: null, missed: [] };
}
