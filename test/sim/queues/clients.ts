/** The processes of the clients, which crash and restart. */
import { type Environment, sleep } from '../../../src/ts/common/time/environment.js';
import { PhxError } from '../../../src/ts/errors.js';
import { decode } from '../../../src/ts/protocol/messages.js';
import { hasReason, QueueError, type QueueErrorReason } from '../../../src/ts/protocol/queues/errors.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import type { RpcReply } from '../../../src/ts/rpc/client/call.js';
import type { CallOptions } from '../../../src/ts/store_client/queues/connection/connection.js';
import { QueueClient } from '../../../src/ts/store_client/queues/queue_client.js';
import type { Random } from '../../support/random.js';
import { WALL_START_MS } from '../replica/faults.js';
import type { World } from '../replica/world.js';
import { type History, NEVER } from './history.js';
import { EXTRA_GROUP, type QueueSpec } from './queues.js';
import type { Peer, SimRpc } from './rpc.js';

const RESTART_MEAN_MS = 100;
/** The probabilities that a client uses the gateway of a node, and that a call to that node waits for a later turn. */
const [OWN_STORE_CHANCE, BUSY_TURN_CHANCE] = [0.5, 0.1];
/** The failures that any operation may have. A replica that has lost its disk may answer `upgrade_required`. */
const TRANSIENT: readonly QueueErrorReason[] = ['unavailable', 'overloaded', 'store_full', 'upgrade_required'];
/** The refusals of a master that is short of memory. */
const NO_MEMORY: readonly QueueErrorReason[] = ['queue_full', 'too_many_partitions', 'too_many_groups'];

/** Whether an error is the refusal of a master that is short of memory. */
export function isMemoryRefusal(error: unknown): boolean {
  return error instanceof QueueError && NO_MEMORY.includes(error.reason) && error.message.includes('memory');
}

/** Resolves to undefined after a failure that faults or a full queue explain, or one of the expected ones. */
export function unlessPassing<Result>(
  operation: Promise<Result>,
  ...expected: readonly QueueErrorReason[]
): Promise<Result | undefined> {
  return operation.catch((error: unknown) => {
    const is_passing = hasReason(error, ...TRANSIENT, 'queue_full', 'too_many_partitions', ...expected);
    return is_passing || isMemoryRefusal(error) ? undefined : Promise.reject(error);
  });
}

/** The code that a client process runs. When the process dies, the promise stays pending. */
export type Program = (client: Client) => Promise<void>;

/** One process with a production QueueClient. */
export class Client implements Peer {
  readonly name: string;
  readonly replica_id = null;
  readonly world: World;
  /** The choices of this process's program. */
  readonly random: Random;
  readonly history: History;
  readonly environment: Environment;
  readonly queues: QueueClient;
  alive = true;
  /** If this count is the same after an operation as before it, no request of the operation can take effect later. */
  doubts = 0;
  /** The earliest possible start of the leases that replies have returned since the program reset this. */
  leased_ms = NEVER;
  readonly #rpc: SimRpc;

  constructor(name: string, rpc: SimRpc, history: History) {
    const { world } = history;
    const { timeline } = world;
    const random = world.random(name);
    this.random = random;
    this.name = name;
    this.world = world;
    this.history = history;
    this.#rpc = rpc;
    this.environment = {
      monotonic_ms: () => timeline.now_ms,
      wall_ms: () => Math.floor(WALL_START_MS + timeline.now_ms),
      after: (delay_ms, run) => {
        let is_cancelled = false;
        timeline.after(delay_ms, () => {
          if (this.alive && !is_cancelled) run();
        });
        return () => {
          is_cancelled = true;
        };
      },
      // Two generators may overlap, so all ids come from one.
      random: () => world.random('ids').integer(0, 2 ** 48 - 2),
    };
    const { environment } = this;
    const node = random.chance(OWN_STORE_CHANCE) ? random.pick(world.machines) : undefined;
    this.queues = new QueueClient({
      topology: () => rpc.topology,
      rpc: rpc.clientOf(this),
      ownStore: node && (() => rpc.ownStoreOf(this, node.id)),
      budget: {
        hasTime: () => !world.strikes('busy turns', BUSY_TURN_CHANCE),
        defer: (task) => environment.after(1, task),
      },
      environment,
    });
  }

  deliver(run: () => void): void {
    if (this.alive) run();
  }

  onDoubt(): void {
    this.doubts += 1;
  }

  onSettle(body: Uint8Array): void {
    this.history.settling(decode('SettleRequest', body));
  }

  onReply(method: string, sent_ms: number, { result, body }: RpcReply): void {
    if ((method !== 'Lease' && method !== 'Subscribe') || result !== RetCode.OK) return;
    const { messages, waited_ms } = decode('LeaseResponse', body);
    if (messages.length === 0) return;
    if (waited_ms > 0) this.world.sometimes('a subscription waits and gets messages');
    this.leased_ms = Math.min(this.leased_ms, sent_ms + waited_ms / (1 + this.world.plan.faults.drift));
  }

  kill(): void {
    if (!this.alive) return;
    this.trace('dies');
    this.alive = false;
    this.#rpc.died(this);
  }

  trace(line: string): void {
    this.world.trace(`${this.name} ${line}`);
  }

  sleep(duration_ms: number): Promise<void> {
    return sleep(this.environment, duration_ms);
  }

  /** Draws the options of an operation. A short time limit leaves some outcomes unknown. */
  options(): CallOptions {
    return { timeout_ms: this.random.pick([200, 1_000, 1_000, 4_000]) };
  }

  /** Resolves to the result of an operation, or to null if it fails for a reason that the workload explains. */
  attempt<Result>(
    queue: QueueSpec,
    group: string | null,
    operation: Promise<Result>,
    ...expected: readonly QueueErrorReason[]
  ): Promise<Result | null> {
    return operation.catch((error: unknown) => {
      this.checkFailure(queue, group, error, ...expected);
      return null;
    });
  }

  /** Throws unless the workload explains the failure of an operation on this queue and group. */
  checkFailure(queue: QueueSpec, group: string | null, error: unknown, ...expected: readonly QueueErrorReason[]): void {
    if (error instanceof PhxError && error.code === 'ABORTED') return;
    if (!(error instanceof QueueError)) throw error;
    const reasons = [...TRANSIENT, ...expected];
    if (isMemoryRefusal(error)) reasons.push(error.reason);
    if (queue.name === 'temporary') reasons.push('queue_not_found', 'queue_exists', 'invalid_receipt');
    if (group === EXTRA_GROUP) reasons.push('group_not_found');
    if (!reasons.includes(error.reason)) throw error;
    this.trace(`fails on ${queue.name}: ${error.reason}`);
    this.world.sometimes(`an operation fails: ${error.reason}`);
  }
}

/** Starts and kills the processes of the clients. */
export class Clients {
  readonly #world: World;
  readonly #rpc: SimRpc;
  readonly #history: History;
  readonly #crash_mean_ms: number;
  readonly #started: Client[] = [];
  readonly #counts = new Map<string, number>();
  #has_stopped = false;

  constructor(world: World, rpc: SimRpc, history: History, crash_means_ms = [2_000, 6_000, 30_000]) {
    this.#world = world;
    this.#rpc = rpc;
    this.#history = history;
    this.#crash_mean_ms = world.random('client crashes').pick(crash_means_ms);
  }

  /** Runs a program once, in a new process that does not crash. */
  run(role: string, program: Program): Client {
    // The name selects the generator, so it must not depend on the processes of other roles.
    const count = (this.#counts.get(role) ?? 0) + 1;
    this.#counts.set(role, count);
    const client = new Client(`${role} ${count}`, this.#rpc, this.#history);
    this.#started.push(client);
    program(client).catch((cause: unknown) => {
      this.#world.report(new Error(`${client.name} failed unexpectedly`, { cause }));
    });
    return client;
  }

  /** Runs a program until the faults end. Its process crashes at random times, and a new one replaces it. */
  keepRunning(role: string, program: Program): void {
    const { timeline } = this.#world;
    const random = this.#world.random(`crashes of ${role}`);
    if (this.#has_stopped) return;
    const client = this.run(role, program);
    timeline.after(random.wait(this.#crash_mean_ms), () => {
      if (client.alive) this.#world.sometimes(`a client crashes: ${role}`);
      client.kill();
      timeline.after(random.wait(RESTART_MEAN_MS), () => this.keepRunning(role, program));
    });
  }

  /** Kills all processes, and restarts none of them. */
  killAll(): void {
    this.#has_stopped = true;
    for (const client of this.#started) client.kill();
  }
}
