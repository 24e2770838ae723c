/** Fault injection for the simulator. */
import { WALL_START_MS } from './faults.js';
import type { Machine } from './machine.js';
import { eraseSectorOfOne, flipBits } from './rot.js';
import type { World } from './world.js';

const POWER_CUT_ALL_CHANCE = 0.1;
const PAUSE_MEAN_MS = 500;
const CLOG_MEAN_MS = 500;
/** Probability that a clog (a temporary delay of all messages on a link) targets the leader. */
const DELAY_LEADER_CHANCE = 0.5;
const SLOW_DISK_MEAN_MS = 1_000;
const FULL_DISK_MEAN_MS = 2_000;
const CLOCK_SET_MS = 10_000;
const YEAR_MS = 365 * 86_400_000;

/** Injects the faults of the plan at random times. Some of them target the leader of Paxos group 0. */
export class Nemesis {
  readonly #world: World;
  /** The machines whose clocks may be far off. Each was the leader when its clock was first set. */
  readonly #wrong_clocks = new Set<Machine>();

  constructor(world: World) {
    this.#world = world;
  }

  start(): void {
    const { faults } = this.#world.plan;
    this.#repeat(faults.crash_mean_ms, () => this.#crash());
    this.#repeat(faults.clean_restart_mean_ms, () => void this.#randomMachine().restartCleanly());
    this.#repeat(faults.partition_mean_ms, () => this.#partition());
    this.#repeat(faults.duel_mean_ms, () => {
      const leader = this.#leader();
      if (leader !== undefined) this.#world.duels.begin(leader);
    });
    this.#repeat(faults.clog_mean_ms, () => this.#clog());
    this.#repeat(faults.pause_mean_ms, () => this.#pause());
    this.#repeat(faults.sleep_mean_ms, () => this.#sleep());
    this.#repeat(faults.clock_set_mean_ms, () => this.#setClock());
    this.#repeat(faults.slow_disk_mean_ms, () => this.#slowDisk());
    this.#repeat(faults.full_disk_mean_ms, () => this.#fullDisk());
    this.#repeat(faults.bit_flip_mean_ms, () => flipBits(this.#world));
    this.#repeat(faults.erased_sector_mean_ms, () => eraseSectorOfOne(this.#world));
  }

  /** Called right after an acknowledgement, which is the worst moment for all machines to lose power. */
  acknowledged(): void {
    if (!this.#world.strikes('crashes after acknowledgements', this.#world.plan.faults.power_cut_after_acknowledgement))
      return;
    this.#world.sometimes('all machines lose power after an acknowledgement');
    for (const machine of this.#world.machines) machine.end(true);
  }

  #repeat(mean_ms: number, act: () => void): void {
    if (!Number.isFinite(mean_ms)) return;
    this.#world.timeline.after(this.#world.random('fault times').wait(mean_ms), () => {
      if (this.#world.healing) return;
      act();
      this.#repeat(mean_ms, act);
    });
  }

  #randomMachine(): Machine {
    return this.#world.random('faults').pick(this.#world.machines);
  }

  #leader(): Machine | undefined {
    return this.#world.machines.find(({ process }) => process?.leads(0) === true);
  }

  #setClock(): void {
    const { plan, timeline } = this.#world;
    const random = this.#world.random('faults');
    if (plan.wrong_clocks === 0) {
      this.#randomMachine().setWallClock(random.between(-CLOCK_SET_MS, CLOCK_SET_MS));
      return;
    }
    const leader = this.#leader();
    if (leader !== undefined && this.#wrong_clocks.size < plan.wrong_clocks) this.#wrong_clocks.add(leader);
    if (this.#wrong_clocks.size === 0) return;
    const machine = random.pick([...this.#wrong_clocks]);
    const error_ms = random.pick([0, CLOCK_SET_MS, YEAR_MS, YEAR_MS, YEAR_MS, YEAR_MS]) * random.between(-1, 1);
    // A master that sees its clock jump loses its role until it has renewed its lease, so the role is read first.
    if (Math.abs(error_ms) > CLOCK_SET_MS && machine.process?.isMaster(0) === true)
      this.#world.sometimes(`the clock of a master is far ${error_ms > 0 ? 'ahead' : 'behind'}`);
    machine.setWallClock(WALL_START_MS + timeline.now_ms + error_ms - machine.wall_ms());
  }

  #crash(): void {
    if (!this.#world.random('faults').chance(POWER_CUT_ALL_CHANCE)) {
      this.#randomMachine().crash();
      return;
    }
    this.#world.sometimes('all machines lose power at once');
    for (const machine of this.#world.machines) machine.end(true);
  }

  #partition(): void {
    const { network, machines } = this.#world;
    const random = this.#world.random('faults');
    network.unblockAll();
    if (random.chance(0.4)) return;
    const leader = this.#leader();
    const kind = leader === undefined ? 'any' : random.pick(['silence', 'divide', 'any', 'any'] as const);
    this.#world.trace(`partition: ${kind}`);
    if (leader !== undefined && kind === 'silence') this.#silence(leader);
    if (leader !== undefined && kind === 'divide') this.#partitionFromPeer(leader);
    if (kind !== 'any') return;
    for (const from of machines) {
      for (const to of machines) if (from !== to && random.chance(0.4)) network.block(from.id, to.id);
    }
  }

  /** Blocks all messages from the leader, and all messages to it except those of one peer. Its lease then expires. */
  #silence(leader: Machine): void {
    const { network } = this.#world;
    const random = this.#world.random('faults');
    const others = this.#world.machines.filter((machine) => machine !== leader);
    const heard = random.pick(others);
    for (const other of others) {
      network.block(leader.id, other.id);
      if (other !== heard) network.block(other.id, leader.id);
    }
    this.#world.sometimes('messages from a leader are blocked');
  }

  /** Cuts the link between the leader and one peer. Both can still reach the other replicas. */
  #partitionFromPeer(leader: Machine): void {
    const { network } = this.#world;
    const random = this.#world.random('faults');
    const other = random.pick(this.#world.machines.filter((machine) => machine !== leader));
    network.block(leader.id, other.id);
    network.block(other.id, leader.id);
    this.#world.sometimes('a leader is partitioned from one peer');
  }

  #clog(): void {
    const { network } = this.#world;
    const random = this.#world.random('faults');
    const leader = this.#leader();
    if (leader !== undefined && random.chance(DELAY_LEADER_CHANCE)) {
      this.#delayLeader(leader);
      return;
    }
    const [from, to] = [this.#randomMachine(), this.#randomMachine()];
    if (from === to) return;
    network.clog(from.id, to.id, random.wait(CLOG_MEAN_MS));
    this.#world.sometimes('a link is clogged');
  }

  /** Delays the leader's messages long enough for the others to elect a new leader. */
  #delayLeader(leader: Machine): void {
    const { network, plan } = this.#world;
    const random = this.#world.random('faults');
    const duration_ms = plan.core.lease_ms * random.between(1, 2.5);
    for (const { id } of this.#world.machines) if (id !== leader.id) network.clog(leader.id, id, duration_ms);
    this.#world.sometimes('messages from a leader are delayed');
  }

  #pause(): void {
    const machine = this.#randomMachine();
    if (machine.process?.isMaster(0) === true) this.#world.sometimes('a master is paused');
    machine.pause(this.#world.random('faults').wait(PAUSE_MEAN_MS));
  }

  #sleep(): void {
    const machine = this.#randomMachine();
    if (machine.process === null) return;
    if (machine.process.isMaster(0)) this.#world.sometimes('the machine of a master sleeps');
    machine.sleep(this.#world.random('faults').wait(PAUSE_MEAN_MS));
  }

  #slowDisk(): void {
    const machine = this.#randomMachine();
    machine.slow = true;
    this.#world.sometimes('a disk is slow');
    this.#world.timeline.after(this.#world.random('faults').wait(SLOW_DISK_MEAN_MS), () => {
      machine.slow = false;
    });
  }

  #fullDisk(): void {
    const machine = this.#randomMachine();
    machine.full = true;
    this.#world.sometimes('a disk is full');
    this.#world.timeline.after(this.#world.random('faults').wait(FULL_DISK_MEAN_MS), () => {
      machine.full = false;
    });
  }
}
