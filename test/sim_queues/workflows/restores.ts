/**
 * Runs trees of workflows on two virtual stores, and restores both or one of them from backups with two cuts. The
 * simulator cannot do that, because its checks of Paxos follow one log for the whole run.
 */
import { sleep } from '../../../src/ts/common/environment.js';
import { PhxError } from '../../../src/ts/errors.js';
import { commandsIn } from '../../../src/ts/paxos/driver/recovery.js';
import { StoreRenewal } from '../../../src/ts/store/backup/renewal.js';
import { TwoCutMachine } from '../../../src/ts/store/backup/two_cuts.js';
import { describeFinding } from '../../../src/ts/store/shared/findings.js';
import type { StoreStateMachine } from '../../../src/ts/store/state/state_machine.js';
import { Random } from '../../sim/random.js';
import { VirtualCluster, type VirtualStore } from '../../store/named/master/background/virtual_store.js';
import type { Process } from './handler.js';
import { WorkflowPrograms } from './programs.js';
import type { Cuts } from './rules.js';
import { TASKS } from './trees.js';

const RESTORES = 3;
/** Longer than the time limit of any call, so that no request of the old cluster reaches the new one. */
const OUTAGE_MS = 4_000;
const DRAIN_MS_MAX = 100_000;
/** Longer than every `history_ms`, and than the search for lost children. */
const CLEANUP_MS = 40_000;

/** The backup of one store. `machine` has the state of the first cut. */
interface Backup extends Cuts {
  readonly store: VirtualStore;
  readonly machine: TwoCutMachine;
  readonly first_cut: number;
  readonly second_cut: number;
}

/** One run, which its seed determines. */
export class RestoreRun {
  /** The rare paths that the run has reached. */
  readonly reached = new Set<string>();
  readonly #violations = new Map<string, string>();
  readonly #cluster = new VirtualCluster();
  readonly #clock = this.#cluster.clock;
  readonly #random: Random;
  readonly #programs: WorkflowPrograms;
  readonly #trace: (line: string) => void;
  readonly #running: { readonly client: Process; readonly ended: Promise<unknown> }[] = [];

  constructor(seed: number, trace?: (line: string) => void) {
    this.#random = new Random(seed);
    this.#trace = (line) => trace?.(`${this.#clock.monotonic_ms()} ${line}`);
    const reporter = {
      now_ms: () => this.#clock.monotonic_ms(),
      violate: (rule: string, detail: string) => this.#violate(rule, detail),
      sometimes: (name: string) => this.reached.add(name),
    };
    this.#programs = new WorkflowPrograms(this.#random, reporter, storeOf);
    this.#cluster.history_bytes_max = this.#random.pick([2_000, 2 ** 30]);
    this.#disturbCalls();
    for (const store_id of [1, 2]) this.#cluster.addStore(store_id);
  }

  /** Resolves to the first violation of each rule. */
  async run(): Promise<string[]> {
    const [{ stores, fatal }, programs] = [this.#cluster, this.#programs];
    await this.#clock.finish(this.#launch('setup', (client) => programs.create(client)));
    for (let round = 1; round <= RESTORES; round += 1) {
      programs.start((role, program) => this.#launch(role, program));
      await this.#pass(1_000);
      this.#restart(this.#random.pick(stores));
      const backups = await this.#backUp();
      await this.#pass(300);
      await this.#restore(this.#random.chance(0.5) ? backups : [this.#random.pick(backups)], round);
    }
    const end_ms = this.#clock.monotonic_ms() + DRAIN_MS_MAX;
    void this.#launch('drain', (client) => programs.drain(client));
    await this.#clock.until('the drain ends', () => !programs.unfinished || this.#clock.monotonic_ms() > end_ms);
    programs.rules.finish();
    if (programs.unfinished !== null) this.#violate('no convergence', programs.unfinished);
    else await this.#checkCleanup();
    for (const store of stores) this.#restart(store);
    for (const each of stores.flatMap(({ findings }) => findings)) this.#violate('finding', describeFinding(each));
    for (const error of fatal) this.#violate('failure', String(error));
    return Array.from(this.#violations, ([rule, detail]) => `${rule}: ${detail}`);
  }

  /** Delays and loses requests and replies, so that the cuts fall between the steps of a forwarding. */
  #disturbCalls(): void {
    const { rpc } = this.#cluster;
    const { call } = rpc;
    const transmit = async (): Promise<void> => {
      if (this.#programs.is_draining || !this.#random.chance(0.1)) return;
      await sleep(this.#clock, this.#random.between(0, 100));
      if (this.#random.chance(0.1)) throw new PhxError('RPC_IO', 'the connection broke');
    };
    // A real store that stops during a call breaks the connection.
    const disconnect = (error: unknown): never => {
      throw error instanceof PhxError && error.code === 'CLOSED' ? new PhxError('RPC_IO', error.message) : error;
    };
    rpc.call = async (...request) => {
      await transmit();
      const reply = await call(...request).catch(disconnect);
      await transmit();
      return reply;
    };
  }

  #launch(role: string, program: (client: Process) => Promise<void>): Promise<unknown> {
    const client: Process = {
      queues: this.#cluster.connect(),
      alive: true,
      sleep: (duration_ms) => sleep(this.#clock, duration_ms),
      options: () => ({ timeout_ms: 500 }),
      trace: (line) => this.#trace(`${role} ${line}`),
    };
    const ended = program(client).catch((error: unknown) => this.#cluster.fatal.push(error));
    this.#running.push({ client, ended });
    return ended;
  }

  /** A store that replays its log from its last checkpoint must arrive at the same state. */
  #restart(store: VirtualStore): void {
    const before = Buffer.concat(store.machine.snapshot(0));
    store.restart();
    if (!before.equals(Buffer.concat(store.machine.snapshot(0))))
      this.#violate('different snapshot', `store ${store.store_id} has another state after a restart`);
    store.checkpoint();
  }

  async #backUp(): Promise<Backup[]> {
    const { stores } = this.#cluster;
    const begun: Omit<Backup, 'second_cut' | 'second_ms'>[] = [];
    for (const store of this.#random.pick([stores, stores.toReversed()])) {
      await this.#pass(200);
      const first_cut = store.log.appliedThrough(0);
      const machine = new TwoCutMachine(1, first_cut);
      copyState(store.machine, machine);
      begun.push({ store, machine, first_cut, first_ms: this.#clock.monotonic_ms() });
    }
    const backups: Backup[] = [];
    for (const each of this.#random.pick([begun, begun.toReversed()])) {
      await this.#pass(200);
      backups.push({ second_cut: each.store.log.appliedThrough(0), second_ms: this.#clock.monotonic_ms(), ...each });
    }
    return backups;
  }

  async #restore(backups: readonly Backup[], round: number): Promise<void> {
    for (const { store } of backups) {
      store.is_reachable = false;
      store.queues.stop();
    }
    const running = this.#running.splice(0);
    for (const { client } of running) client.alive = false;
    await this.#clock.finish(Promise.all([sleep(this.#clock, OUTAGE_MS), ...running.map(({ ended }) => ended)]));
    for (const { store, machine, first_cut, second_cut, first_ms, second_ms } of backups) {
      this.#trace(`store ${store.store_id} is restored with the cuts at ${first_ms} and ${second_ms}`);
      // The store keeps its log, which stands in for the copy in the backup.
      store.log.corrupt.clear();
      for (let at = first_cut + 1; at <= second_cut; at += 1)
        machine.apply(0, at, commandsIn(await store.log.value(0, at)));
      const raise = (counter: number): number => Math.max(counter + 2 ** 32, round * 2 ** 44);
      new StoreRenewal(store.store_id, 1, raise).renew(machine.group(0));
      copyState(machine, store.machine);
      store.checkpoint();
      store.restart();
      store.is_reachable = true;
    }
    this.reached.add(backups.length === 1 ? 'one store is restored' : 'all stores are restored');
    this.#programs.rules.restored((queue) => backups.find(({ store }) => store.store_id === storeOf(queue)));
  }

  async #checkCleanup(): Promise<void> {
    await this.#clock.advance(CLEANUP_MS);
    for (const { queue, control } of this.#cluster.stores.flatMap(({ state }) => [...state.values()])) {
      const bytes = control?.workflows?.state_bytes ?? 0;
      if (bytes > 0) this.#violate('state left', `queue ${queue.name} keeps ${bytes} bytes for finished workflows`);
    }
  }

  #pass(mean_ms: number): Promise<void> {
    return this.#clock.advance(this.#random.integer(1, 2 * mean_ms));
  }

  #violate(rule: string, detail: string): void {
    this.#trace(`${rule}: ${detail}`);
    if (!this.#violations.has(rule)) this.#violations.set(rule, detail);
  }
}

/** The queue that gets deleted shares the catalog's store, because a store that is restored alone lacks newer queues. */
function storeOf(queue: string): number {
  return queue === TASKS ? 2 : 1;
}

function copyState(from: StoreStateMachine, to: StoreStateMachine): void {
  to.restore(0, Buffer.concat(from.snapshot(0)), Buffer.concat(from.retention(0)));
  to.restored(0);
}
