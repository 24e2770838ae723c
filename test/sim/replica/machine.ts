/**
 * A simulated machine, and the faults that affect its clocks, disk and process. A report (`NodeReport`) is the
 * description of itself that a replica sends to its peers. It includes the replica's incarnation (a random id of its
 * data) and a counter of its durable progress. Peers store it, to detect a replica that returns with lost or stale
 * data.
 */
import { type Identity, logIdentity } from '../../../src/ts/paxos/bootstrap/identity.js';
import type { NodeReport } from '../../../src/ts/paxos/bootstrap/node_report.js';
import type { Replica as Address } from '../../../src/ts/paxos/replicated_log.js';
import { SimDisk } from '../../wal/sim_disk.js';
import { damage, damageEntry } from './damage.js';
import { WALL_START_MS } from './faults.js';
import type { FileOperation } from './files.js';
import { afterPowerCut } from './power_cut.js';
import { Replica } from './replica.js';
import { SyntheticLedger } from './synthetic_records.js';
import type { World } from './world.js';

const CALL_MEAN_MS = 0.05;
const SLOW_DISK_FACTOR = 30;
/** Mean downtime of a quick restart. */
const QUICK_RESTART_MEAN_MS = 5;
/** Probability of a disk wipe at a boot while another replica fetches entries. Applies only to runs with wipes. */
const TARGETED_WIPE_CHANCE = 0.5;
/** Probability that a boot restores an older copy of the data folder, if there is one. */
const RESTORE_COPY_CHANCE = 0.5;

/** A backup of the data folder. Restoring it later simulates a replica that starts with stale data. */
interface Copy {
  readonly disk: SimDisk;
  readonly synthetic: SyntheticLedger;
  readonly damaged: boolean;
  /** A report that is at least as recent as the copy. Null until a peer has accepted one. */
  sent_report: NodeReport | null;
}

/** Holds the clocks, the disk and at most one replica process, which may be paused, asleep or dead. */
export class Machine {
  readonly id: number;
  readonly identity: Identity;
  readonly replicas: readonly Address[];
  disk = new SimDisk();
  /** The test records that this disk must contain (synthetic_records.ts). */
  synthetic = new SyntheticLedger();
  process: Replica | null = null;
  slow = false;
  full = false;
  /** True if a damaged log was quarantined. The new log must then start with records that note the damage. */
  is_quarantined = false;
  /** True if the log has corruption that checksums cannot correct. */
  damaged = false;
  /** True once a bit has flipped in the log. A read may then fail, but the replica must still be able to start. */
  has_flipped = false;
  /** How the replica lost its data. Null if it did not, or if it is a full member again. */
  data_loss: string | null = null;
  /** True from the operator's removal request until the replica is a ready voter again. */
  is_removed = false;
  /** False while damaged entries have not been fetched from peers. */
  #repaired = true;
  /**
   * The scrubber rereads the log in passes and repairs damage. This is the pass count at which it will have seen all
   * injected damage, or null if no damage is left.
   */
  #passes_due: number | null = null;
  /** True once the replica has been a voter. */
  voted = false;
  #votes = false;
  /** The replica's latest report that a peer accepted. */
  #sent_report: NodeReport | null = null;
  /** The identities (see `voterOf`) under which the replica has voted. */
  readonly #voters = new Set<string>();
  /** The identities whose data was lost. They must never vote again. */
  readonly #forgotten = new Set<string>();
  /** By peer: the latest report that the peer has accepted since this machine's last start. */
  readonly #remembered = new Map<number, NodeReport>();
  /** A copy of the data folder, taken before a start or before a wipe. */
  #copy: Copy | null = null;
  readonly #world: World;
  readonly #rate: number;
  #monotonic_offset_ms: number;
  #wall_offset_ms: number;
  #paused_until_ms = 0;
  /** When the machine fell asleep, or null. The monotonic clock stops during sleep. */
  #asleep_since_ms: number | null = null;
  #backlog: (() => void)[] = [];
  #was_powered_off = true;
  /** True if the process has run since the last call of `watch`. */
  #has_run = false;

  constructor(world: World, id: number, replicas: readonly Address[]) {
    const { plan } = world;
    const random = world.random('clocks');
    this.#world = world;
    this.id = id;
    this.identity = { cluster: 'simulated', replica: id, groups: plan.groups };
    this.replicas = replicas;
    this.#rate = 1 + random.between(-plan.faults.drift, plan.faults.drift);
    this.#monotonic_offset_ms = random.between(0, 1e6);
    this.#wall_offset_ms = random.between(WALL_START_MS, WALL_START_MS + plan.wall_spread_ms);
  }

  monotonic_ms(): number {
    const now_ms = this.#asleep_since_ms ?? this.#world.timeline.now_ms;
    return now_ms * this.#rate + this.#monotonic_offset_ms;
  }

  wall_ms(): number {
    return this.#world.timeline.now_ms + this.#wall_offset_ms;
  }

  /** Records that peer `by` has durably stored this report of the replica. */
  onReportStored(by: number, sent_report: NodeReport): void {
    this.#sent_report = sent_report;
    this.#remembered.set(by, sent_report);
    if (this.#copy !== null) this.#copy.sent_report ??= sent_report;
  }

  /**
   * True if peer `to` would detect a restore of the backup as stale. It would if it has stored a report with more
   * durable progress than the backup, or a report of another incarnation that has a member id.
   */
  isCopyKnown(to: number): boolean {
    const copied = this.#copy?.sent_report ?? null;
    const last = this.#remembered.get(to);
    if (copied === null || last === undefined) return false;
    return last.incarnation === copied.incarnation
      ? last.durable_progress > copied.durable_progress
      : last.member_id !== null;
  }

  /** True if some entries may be intact only on other replicas. */
  get lacksEntries(): boolean {
    return this.damaged && !this.#repaired;
  }

  /** Whether the scrubber has repaired all damage. */
  get is_scrubbed(): boolean {
    return this.#passes_due === null;
  }

  /** Called after a bit was flipped in the log. */
  onFlipped(): void {
    this.has_flipped = true;
    this.#awaitScrub();
  }

  /** Called after a sector of the log was erased. */
  onErased(): void {
    this.damaged = true;
    this.#repaired = false;
    this.#awaitScrub();
  }

  /** Requires two more scrubber passes, because the current pass may already be past the damage. */
  #awaitScrub(): void {
    this.#passes_due = (this.process?.scrubbed?.passes ?? 0) + 2;
  }

  #watchScrub(): void {
    const { process } = this;
    const scrubbed = process?.scrubbed ?? null;
    if (process === null || scrubbed === null || this.#passes_due === null) return;
    if (scrubbed.passes < this.#passes_due || scrubbed.unrepaired > 0) return;
    this.#passes_due = null;
    // All damage is repaired, so from now on LOG_CORRUPT at startup is a bug.
    this.damaged = false;
    this.#world.trace(`${this.id} is scrubbed`);
    process.checkVotes().catch((error: unknown) => this.#world.report(error));
  }

  /** Called when peer `id` loses its data, including the reports that it stored. */
  forgottenBy(id: number): void {
    this.#remembered.delete(id);
  }

  /** Checks the replica's roles, scrubber and vote. Skips an idle process, because these change only when it runs. */
  watch(): void {
    if (!this.#has_run) return;
    this.#has_run = false;
    this.process?.watchRoles();
    this.#watchScrub();
    this.#watchVote();
  }

  /** Checks that the replica never votes under an identity whose data was lost, and notes when it has recovered. */
  #watchVote(): void {
    const world = this.#world;
    const votes = this.process?.votes === true;
    if (votes && !this.#votes) {
      this.voted = true;
      const report = world.network.reportOf(this.id);
      if (report !== null) {
        const voter = voterOf(report);
        this.#voters.add(voter);
        if (this.#forgotten.has(voter)) {
          world.violation(`replica ${this.id} votes under an identity whose data was lost`);
        }
      }
    }
    this.#votes = votes;
    if (this.process?.ready !== true || (this.damaged && !this.is_scrubbed)) return;
    this.#repaired = true;
    if (this.data_loss === null) return;
    world.trace(`${this.id} has recovered`);
    world.sometimes(`recovered after: ${this.data_loss}`);
    this.data_loss = null;
    this.damaged = false;
  }

  setWallClock(by_ms: number): void {
    this.#wall_offset_ms += by_ms;
    this.#world.trace(`${this.id} shifts its wall clock by ${by_ms.toFixed(0)} ms`);
  }

  get paused(): boolean {
    return this.#world.timeline.now_ms < this.#paused_until_ms;
  }

  duration_ms(operation: FileOperation): number {
    const { plan, healing } = this.#world;
    const random = this.#world.random('disks');
    if (operation !== 'sync' && operation !== 'syncFolder') return random.wait(CALL_MEAN_MS);
    const { sync_mean_ms, stall } = plan.faults;
    const stalled = !healing && random.chance(stall);
    return random.wait(sync_mean_ms) * (stalled ? 100 : 1) * (this.slow ? SLOW_DISK_FACTOR : 1);
  }

  /** Starts the replica's process. */
  start(): void {
    if (this.process !== null) return;
    if (this.#was_powered_off) this.#injectOfflineFaults();
    this.#was_powered_off = false;
    this.#remembered.clear();
    if (this.damaged || this.has_flipped) this.#passes_due = 1;
    const replica = new Replica(this.#world, this);
    this.process = replica;
    this.#votes = false;
    this.#world.trace(`${this.id} starts`);
    void replica.start();
  }

  /** Kills the process or cuts the power, then restarts. `briefly` forces a quick restart. */
  crash(briefly = false): void {
    this.end(this.#world.random('restarts').chance(this.#world.plan.faults.power_cut), briefly);
  }

  end(power_cut: boolean, briefly = false): void {
    const { process } = this;
    if (process === null) return;
    const world = this.#world;
    if (world.checkers.some((_, group) => process.leads(group))) world.sometimes('a leader crashes');
    world.trace(`${this.id} ${power_cut ? 'loses power' : 'dies'}`);
    process.kill();
    this.process = null;
    this.#wake();
    this.#paused_until_ms = 0;
    this.#backlog = [];
    if (power_cut) {
      this.disk = afterPowerCut(this.disk, world.random('power cuts'));
      this.#was_powered_off = true;
    } else {
      world.network.died(this.id);
    }
    const { long_down_mean_ms } = world.plan.faults;
    const down_mean_ms =
      briefly || world.healing
        ? QUICK_RESTART_MEAN_MS
        : world.random('restarts').pick([QUICK_RESTART_MEAN_MS, long_down_mean_ms]);
    world.timeline.after(world.random('restarts').wait(down_mean_ms), () => this.start());
  }

  /** Quarantines the damaged log. The replica restarts on a new log that records the damage. */
  quarantineLog(): void {
    this.#restartOnEmptyDisk('a damaged log is quarantined');
    this.is_quarantined = true;
  }

  /** Replaces the machine by one with an empty disk. */
  replace(): void {
    this.#restartOnEmptyDisk('a machine is replaced');
  }

  #restartOnEmptyDisk(cause: string): void {
    this.process?.kill();
    this.process = null;
    this.#replaceDisk(new SimDisk(), new SyntheticLedger(), cause);
    this.#world.timeline.after(this.#world.random('restarts').wait(1_000), () => this.start());
  }

  /** Shuts the process down gracefully, then power-cycles the machine. */
  async restartCleanly(): Promise<void> {
    const { process } = this;
    if (process?.node === null || process === null) return;
    this.#world.trace(`${this.id} is stopped`);
    await process.stop();
    if (!process.alive) return;
    this.#world.sometimes('a graceful restart');
    this.end(true);
  }

  /** Runs a callback of the process at once, or after the current pause. */
  deliver(process: Replica, run: () => void): void {
    if (!this.paused) {
      this.#has_run = true;
      run();
    } else {
      this.#backlog.push(() => {
        if (process.alive) this.deliver(process, run);
      });
    }
  }

  /** Stalls the process while its clocks keep running. */
  pause(duration_ms: number): void {
    const { timeline } = this.#world;
    this.#paused_until_ms = Math.max(this.#paused_until_ms, timeline.now_ms + duration_ms);
    this.#world.trace(`${this.id} pauses for ${duration_ms.toFixed(0)} ms`);
    timeline.after(duration_ms, () => this.#resume());
  }

  /** Suspends the whole machine, including its monotonic clock. */
  sleep(duration_ms: number): void {
    this.#asleep_since_ms ??= this.#world.timeline.now_ms;
    this.pause(duration_ms);
  }

  /** Ends all faults of this machine, and starts the process if it is down. */
  heal(): void {
    this.slow = false;
    this.full = false;
    this.#paused_until_ms = 0;
    this.#resume();
    this.start();
  }

  #resume(): void {
    if (this.paused) return;
    this.#wake();
    const backlog = this.#backlog;
    this.#backlog = [];
    for (const run of backlog) this.#world.timeline.after(0, run);
  }

  #wake(): void {
    if (this.#asleep_since_ms === null) return;
    this.#monotonic_offset_ms -= (this.#world.timeline.now_ms - this.#asleep_since_ms) * this.#rate;
    this.#asleep_since_ms = null;
  }

  /** Injects the disk faults that happen while the machine has no power. */
  #injectOfflineFaults(): void {
    const { plan } = this.#world;
    const { wipe, old_copy } = plan.faults;
    if (
      this.#world.strikes('restarts', wipe > 0 && this.#othersFetch ? TARGETED_WIPE_CHANCE : wipe) &&
      this.#world.mayLoseDisk(this)
    ) {
      if (this.#sent_report !== null) this.#copy ??= this.#copyOf(this.#sent_report);
      this.#replaceDisk(new SimDisk(), new SyntheticLedger(), 'a disk is wiped');
    } else if (
      this.#copy !== null &&
      this.#world.strikes('restarts', RESTORE_COPY_CHANCE) &&
      this.#world.mayRestoreCopy(this)
    ) {
      this.#restoreCopy(this.#copy);
    } else if (this.#world.strikes('restarts', plan.faults.damage) && this.#world.mayLoseDisk(this)) {
      this.#onDamaged(damage(this.disk, logIdentity(this.identity), this.#world.random('damage')));
    } else if (this.#copy === null && this.#world.strikes('restarts', old_copy)) {
      this.#copy = this.#copyOf(null);
    } else if (this.#world.strikes('damaged entries', plan.faults.damage) && this.#world.mayLoseDisk(this)) {
      const random = this.#world.random('damaged entries');
      this.#onDamaged(damageEntry(this.disk, logIdentity(this.identity), plan.groups, random));
    }
  }

  /** `what` describes the damage, and is null if the log had nothing to damage. */
  #onDamaged(what: string | null): void {
    if (what === null) return;
    this.damaged = true;
    this.#repaired = false;
    this.#world.trace(`${this.id} is damaged: ${what}`);
    this.#world.sometimes('a disk is damaged');
  }

  get #othersFetch(): boolean {
    return this.#world.machines.some((other) => other !== this && other.process?.fetches === true);
  }

  /**
   * Copies the data folder. The copy's report must be at least as recent as the copy, so pass the latest report only if
   * the folder will not be written again. With null, the next report that a peer stores is used.
   */
  #copyOf(sent_report: NodeReport | null): Copy {
    return {
      disk: new SimDisk(this.disk.visible()),
      synthetic: this.synthetic.copy(),
      damaged: this.damaged,
      sent_report,
    };
  }

  #restoreCopy({ disk, synthetic, damaged, sent_report }: Copy): void {
    this.#copy = null;
    const replaced = sent_report !== null && sent_report.incarnation !== this.#sent_report?.incarnation;
    this.#replaceDisk(
      disk,
      synthetic,
      replaced ? 'a replaced disk is restored' : 'an older copy of a disk is restored',
    );
    this.damaged = damaged;
    this.#forget(sent_report);
  }

  /**
   * Records that the report's incarnation must never again vote under the member ids that it has used. The replica may
   * still rejoin under a new member id.
   */
  #forget(sent_report: NodeReport | null): void {
    if (sent_report === null) return;
    for (const voter of this.#voters) if (voter.startsWith(sent_report.incarnation)) this.#forgotten.add(voter);
  }

  #replaceDisk(disk: SimDisk, synthetic: SyntheticLedger, cause: string): void {
    if (this.#othersFetch) this.#world.sometimes('a disk is lost while another replica fetches for a checkpoint');
    this.disk = disk;
    this.synthetic = synthetic;
    this.is_quarantined = false;
    this.data_loss = cause;
    this.#forget(this.#sent_report);
    for (const machine of this.#world.machines) machine.forgottenBy(this.id);
    this.#world.trace(`${this.id}: ${cause}`);
    this.#world.sometimes(cause);
  }
}

/** Returns a voter's identity: its incarnation and its member id. */
function voterOf({ incarnation, member_id }: NodeReport): string {
  return `${incarnation} as ${member_id}`;
}
