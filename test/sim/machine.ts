/** A machine: clocks, a disk, and at most one process of its replica, which may be paused, asleep or dead. */
import { type Identity, logIdentity } from '../../src/ts/paxos/bootstrap/identity.js';
import type { NodeReport } from '../../src/ts/paxos/bootstrap/node_report.js';
import type { Replica as Address } from '../../src/ts/paxos/replicated_log.js';
import { SimDisk } from '../wal/sim_disk.js';
import { BallastLedger } from './ballast.js';
import { damage } from './damage.js';
import type { Call } from './files.js';
import { afterPowerCut } from './power_cut.js';
import { Replica } from './replica.js';
import type { World } from './world.js';

const CALL_MEAN_MS = 0.05;
const SLOW_DISK_FACTOR = 30;
/** How long a machine is away that starts again at once. */
const BRIEFLY_MEAN_MS = 5;
/** Of the starts while another replica fetches entries, in runs in which disks are lost. */
const AIMED_WIPE = 0.5;
/** Of the starts at which there is an older copy of the folder. */
const PUT_BACK = 0.5;

/** A folder as it was once. */
interface Copy {
  readonly disk: SimDisk;
  readonly ballast: BallastLedger;
  readonly damaged: boolean;
  /** What it said then, once it is known: no more is in it. */
  told: NodeReport | null;
}

export class Machine {
  readonly id: number;
  readonly identity: Identity;
  readonly replicas: readonly Address[];
  disk = new SimDisk();
  ballast = new BallastLedger();
  process: Replica | null = null;
  slow = false;
  full = false;
  /** A damaged log was set aside: the one in its place begins so. */
  set_aside = false;
  /** Bytes of its log were damaged. */
  damaged = false;
  /** A bit has flipped in one of its logs. A read may fail for that, but a start may not. */
  has_flipped = false;
  /** How its replica forgot what it had said; null if it did not, or is a member worth as much as any again. */
  impaired: string | null = null;
  /** An operator takes its place away, or has not given it back yet. */
  dismissed = false;
  /** What was damaged was fetched from others since. */
  #repaired = true;
  /** The scrubber of its process has seen all damage once it has completed so many passes. Null: it has, and left none. */
  #passes_due: number | null = null;
  /** Its replica has voted. */
  voted = false;
  #votes = false;
  /** What its replica last said of itself, as whom it has voted, and as whom it must not vote any more. */
  #told: NodeReport | null = null;
  readonly #voters = new Set<string>();
  readonly #forgotten = new Set<string>();
  /** What peers remember of the folder since it was last started. */
  readonly #remembered = new Map<number, NodeReport>();
  /** The folder as it was before an earlier start, or before it was lost. */
  #copy: Copy | null = null;
  readonly #world: World;
  readonly #rate: number;
  #monotonic_offset_ms: number;
  #wall_offset_ms: number;
  #paused_until_ms = 0;
  /** Since when it sleeps: its monotonic clock stands still. */
  #asleep_since_ms: number | null = null;
  #backlog: (() => void)[] = [];
  #at_rest = true;
  /** Its process has run since the last look at it. */
  #acted = false;

  constructor(world: World, id: number, replicas: readonly Address[]) {
    const { random, plan } = world;
    this.#world = world;
    this.id = id;
    this.identity = { cluster: 'simulated', replica: id, groups: plan.groups };
    this.replicas = replicas;
    this.#rate = 1 + random.between(-plan.faults.drift, plan.faults.drift);
    this.#monotonic_offset_ms = random.between(0, 1e6);
    this.#wall_offset_ms = random.between(1e12, 2e12);
  }

  monotonic_ms(): number {
    const now_ms = this.#asleep_since_ms ?? this.#world.timeline.now_ms;
    return now_ms * this.#rate + this.#monotonic_offset_ms;
  }

  wall_ms(): number {
    return this.#world.timeline.now_ms + this.#wall_offset_ms;
  }

  remembered(by: number, told: NodeReport): void {
    this.#told = told;
    this.#remembered.set(by, told);
    if (this.#copy !== null) this.#copy.told ??= told;
  }

  /** Whether a peer remembers that the folder was further than its older copy, or that another one votes in its place. */
  isCopyKnown(to: number): boolean {
    const copied = this.#copy?.told ?? null;
    const last = this.#remembered.get(to);
    if (copied === null || last === undefined) return false;
    return last.incarnation === copied.incarnation
      ? last.durable_progress > copied.durable_progress
      : last.member_id !== null;
  }

  /** Whether there are entries that may be whole on the disks of others only. */
  get lacksEntries(): boolean {
    return this.damaged && !this.#repaired;
  }

  /** Whether the scrubber has repaired all damage. */
  get is_scrubbed(): boolean {
    return this.#passes_due === null;
  }

  /** A bit of its log has flipped. */
  onFlipped(): void {
    this.has_flipped = true;
    this.#awaitScrub();
  }

  /** A sector of its log was erased. */
  onErased(): void {
    this.damaged = true;
    this.#repaired = false;
    this.#awaitScrub();
  }

  /** The current pass may have left the damage behind. */
  #awaitScrub(): void {
    this.#passes_due = (this.process?.scrubbed?.passes ?? 0) + 2;
  }

  #watchScrub(): void {
    const { process } = this;
    const scrubbed = process?.scrubbed ?? null;
    if (process === null || scrubbed === null || this.#passes_due === null) return;
    if (scrubbed.passes < this.#passes_due || scrubbed.unrepaired > 0) return;
    this.#passes_due = null;
    // From now on a start must not find damage.
    this.damaged = false;
    this.#world.trace(`${this.id} is scrubbed`);
    process.checkVotes().catch((error: unknown) => this.#world.report(error));
  }

  /** A peer lost its memory. */
  forgottenBy(id: number): void {
    this.#remembered.delete(id);
  }

  /** Notes what became of its replica, if that did something since the last look: nothing changes by time alone. */
  watch(): void {
    if (!this.#acted) return;
    this.#acted = false;
    this.process?.watchRoles();
    this.#watchScrub();
    this.#watchVote();
  }

  /** Notes whether its replica votes now, and that it does not as a member that forgot something. */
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
          world.violation(`replica ${this.id} votes, though its folder forgot what it had said`);
        }
      }
    }
    this.#votes = votes;
    if (this.process?.ready !== true || (this.damaged && !this.is_scrubbed)) return;
    this.#repaired = true;
    if (this.impaired === null) return;
    world.trace(`${this.id} is whole again`);
    world.sometimes(`whole again after: ${this.impaired}`);
    this.impaired = null;
    this.damaged = false;
  }

  setWallClock(by_ms: number): void {
    this.#wall_offset_ms += by_ms;
    this.#world.trace(`${this.id} sets its clock by ${by_ms.toFixed(0)} ms`);
  }

  get paused(): boolean {
    return this.#world.timeline.now_ms < this.#paused_until_ms;
  }

  duration_ms(call: Call): number {
    const { random, plan, healing } = this.#world;
    if (call !== 'sync' && call !== 'syncFolder') return random.wait(CALL_MEAN_MS);
    const { sync_mean_ms, stall } = plan.faults;
    const stalled = !healing && random.chance(stall);
    return random.wait(sync_mean_ms) * (stalled ? 100 : 1) * (this.slow ? SLOW_DISK_FACTOR : 1);
  }

  /** Starts the replica's process. */
  start(): void {
    if (this.process !== null) return;
    if (this.#at_rest) this.#ageDisk();
    this.#at_rest = false;
    this.#remembered.clear();
    if (this.damaged || this.has_flipped) this.#passes_due = 1;
    const replica = new Replica(this.#world, this);
    this.process = replica;
    this.#votes = false;
    this.#world.trace(`${this.id} starts`);
    void replica.start();
  }

  /** The process dies, or the machine loses its power, and starts again after a while, or at once. */
  crash(briefly = false): void {
    this.end(this.#world.random.chance(this.#world.plan.faults.power_cut), briefly);
  }

  end(power_cut: boolean, briefly = false): void {
    const { process } = this;
    if (process === null) return;
    const world = this.#world;
    if (world.checkers.some((_, group) => process.leads(group))) world.sometimes('a leader crashes');
    world.trace(`${this.id} ${power_cut ? 'loses its power' : 'dies'}`);
    process.kill();
    this.process = null;
    this.#wake();
    this.#paused_until_ms = 0;
    this.#backlog = [];
    if (power_cut) {
      this.disk = afterPowerCut(this.disk, world.random);
      this.#at_rest = true;
    } else {
      world.network.died(this.id);
    }
    const { down_max_ms } = world.plan.faults;
    const down_mean_ms = briefly || world.healing ? BRIEFLY_MEAN_MS : world.random.pick([BRIEFLY_MEAN_MS, down_max_ms]);
    world.timeline.after(world.random.wait(down_mean_ms), () => this.start());
  }

  /** The log is set aside; the replica starts on another one that says so. */
  setLogAside(): void {
    this.#beginAnew('a damaged log is set aside');
    this.set_aside = true;
  }

  /** Another machine takes its place. */
  renew(): void {
    this.#beginAnew('a machine is replaced');
  }

  #beginAnew(why: string): void {
    this.process?.kill();
    this.process = null;
    this.#replaceDisk(new SimDisk(), new BallastLedger(), why);
    this.#world.timeline.after(this.#world.random.wait(1_000), () => this.start());
  }

  /** Stops process and machine as an operator does, and starts them again. */
  async restartCleanly(): Promise<void> {
    const { process } = this;
    if (process?.node === null || process === null) return;
    this.#world.trace(`${this.id} is stopped`);
    await process.stop();
    if (!process.alive) return;
    this.#world.sometimes('a clean restart');
    this.end(true);
  }

  /** Runs what a process does next, once the machine lets it. */
  deliver(process: Replica, run: () => void): void {
    if (!this.paused) {
      this.#acted = true;
      run();
    } else {
      this.#backlog.push(() => {
        if (process.alive) this.deliver(process, run);
      });
    }
  }

  /** The process stands still; its clocks go on. */
  pause(duration_ms: number): void {
    const { timeline } = this.#world;
    this.#paused_until_ms = Math.max(this.#paused_until_ms, timeline.now_ms + duration_ms);
    this.#world.trace(`${this.id} pauses for ${duration_ms.toFixed(0)} ms`);
    timeline.after(duration_ms, () => this.#resume());
  }

  /** The whole machine stands still, and its monotonic clock with it. */
  sleep(duration_ms: number): void {
    this.#asleep_since_ms ??= this.#world.timeline.now_ms;
    this.pause(duration_ms);
  }

  /** Everything works again. */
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

  /** What happened to the disk while the machine was without power. */
  #ageDisk(): void {
    const { plan } = this.#world;
    const { wipe, old_copy } = plan.faults;
    if (this.#world.strikes(wipe > 0 && this.#othersFetch ? AIMED_WIPE : wipe) && this.#world.mayLoseDisk(this)) {
      if (this.#told !== null) this.#copy ??= this.#copyOf(this.#told);
      this.#replaceDisk(new SimDisk(), new BallastLedger(), 'a disk is wiped');
    } else if (this.#copy !== null && this.#world.strikes(PUT_BACK) && this.#world.mayRestoreCopy(this)) {
      this.#putBack(this.#copy);
    } else if (this.#world.strikes(plan.faults.damage) && this.#world.mayLoseDisk(this)) {
      const what = damage(this.disk, logIdentity(this.identity), this.#world.random);
      if (what === null) return;
      this.damaged = true;
      this.#repaired = false;
      this.#world.trace(`${this.id} is damaged: ${what}`);
      this.#world.sometimes('a disk is damaged');
    } else if (this.#copy === null && this.#world.strikes(old_copy)) {
      this.#copy = this.#copyOf(null);
    }
  }

  get #othersFetch(): boolean {
    return this.#world.machines.some((other) => other !== this && other.process?.fetches === true);
  }

  /** The folder as it is; `told` is what it said last, if it says nothing more. */
  #copyOf(told: NodeReport | null): Copy {
    return { disk: new SimDisk(this.disk.visible()), ballast: this.ballast.copy(), damaged: this.damaged, told };
  }

  #putBack({ disk, ballast, damaged, told }: Copy): void {
    this.#copy = null;
    const replaced = told !== null && told.incarnation !== this.#told?.incarnation;
    this.#replaceDisk(disk, ballast, replaced ? 'a replaced disk is put back' : 'a disk is put back');
    this.damaged = damaged;
    this.#forget(told);
  }

  /** A birth has said nothing that counts but as the members as which it voted: it may join again, as another one. */
  #forget(told: NodeReport | null): void {
    if (told === null) return;
    for (const voter of this.#voters) if (voter.startsWith(told.incarnation)) this.#forgotten.add(voter);
  }

  #replaceDisk(disk: SimDisk, ballast: BallastLedger, how: string): void {
    if (this.#othersFetch) this.#world.sometimes('a disk is lost while another replica fetches for a checkpoint');
    this.disk = disk;
    this.ballast = ballast;
    this.set_aside = false;
    this.impaired = how;
    this.#forget(this.#told);
    for (const machine of this.#world.machines) machine.forgottenBy(this.id);
    this.#world.trace(`${this.id}: ${how}`);
    this.#world.sometimes(how);
  }
}

/** Names a birth as the member as which it votes. */
function voterOf({ incarnation, member_id }: NodeReport): string {
  return `${incarnation} as ${member_id}`;
}
