import { cpSync, mkdtempSync, renameSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { ExecutionContext } from 'ava';
import { freePorts } from '../../harness/free_ports.js';
import { lineLogger } from '../../src/ts/common/diagnostics/logger.js';
import { PhxError } from '../../src/ts/errors.js';
import { logIdentity } from '../../src/ts/paxos/bootstrap/identity.js';
import { DEFAULT_CORE_OPTIONS } from '../../src/ts/paxos/core/types.js';
import { PaxosNode } from '../../src/ts/paxos/node.js';
import type { Replica } from '../../src/ts/paxos/replicated_log.js';
import { PROCESS_RUNTIME } from '../../src/ts/paxos/runtime.js';
import type { GroupMessage } from '../../src/ts/paxos/transport/codec.js';
import type { RemotePeer } from '../../src/ts/paxos/transport/incoming.js';
import { encodeAdd, encodeCursors } from '../../src/ts/store/host/state/command.js';
import { StoreStateMachine } from '../../src/ts/store/host/state/state_machine.js';
import type { LogEngine } from '../../src/ts/wal/engine.js';
import { HOST } from '../paxos/transport/sockets.js';
import { openFastLog } from '../support/fast_log.js';
import { until, untilFound } from '../support/waiting.js';
import { addBody, testItem } from './requests.js';
import { trimAll } from './trim_all.js';

export const QUEUES = 60;
const CONSUMER_GROUP = 1;
const CHECKPOINT_MS = 20;

interface Running {
  readonly node: PaxosNode;
  readonly log: LogEngine;
  readonly machine: StoreStateMachine;
}

/** Intercepts a message between replicas. It returns the message to deliver, or null to drop it. */
export type Filter = (from: number, to: number, received: GroupMessage) => GroupMessage | null;

/** Three in-process Paxos nodes with the store's state machine, over real sockets and files. */
export class Replicas {
  readonly #folder: string;
  readonly #replicas: readonly Replica[];
  readonly running = new Map<number, Running>();
  readonly lines: string[] = [];
  readonly failures: Error[] = [];
  filter: Filter = (_from, _to, received) => received;
  #added = 0;

  private constructor(folder: string, replicas: readonly Replica[]) {
    this.#folder = folder;
    this.#replicas = replicas;
  }

  static async start(t: ExecutionContext): Promise<Replicas> {
    const folder = mkdtempSync(join(tmpdir(), 'phxqueue-replicas-'));
    const ports = await freePorts(3);
    const cluster = new Replicas(
      folder,
      ports.map((paxos_port, index) => ({ id: index + 1, host: HOST, paxos_port })),
    );
    t.teardown(async () => {
      if (!t.passed) t.log(cluster.#diagnostics());
      for (const id of [...cluster.running.keys()]) await cluster.stop(id);
      rmSync(folder, { recursive: true, force: true });
      if (cluster.failures.length > 0) throw new Error(`failures: ${cluster.failures.join('; ')}`);
    });
    for (const id of [1, 2, 3]) await cluster.start(id);
    return cluster;
  }

  at(id: number): Running {
    const running = this.running.get(id);
    if (running === undefined) throw new Error(`replica ${id} is not running`);
    return running;
  }

  async start(id: number): Promise<void> {
    const identity = { cluster: 'test/store/1', replica: id, groups: 1 };
    const log = await openFastLog({ engine: 'portable', folder: this.#folderOf(id), identity: logIdentity(identity) });
    const machine = new StoreStateMachine(1);
    const node = await PaxosNode.start({
      identity,
      replicas: this.#replicas,
      listen_host: HOST,
      log,
      stateMachine: machine,
      core: DEFAULT_CORE_OPTIONS,
      checkpoints: { instances_min: 1, bytes_min: 1, retained_instances_max: 0, retained_bytes_max: 0 },
      propose_timeout_ms: 20_000,
      logger: lineLogger((_level, line) => this.lines.push(`${id} ${line}`)),
      // Small limits split each transfer into several messages.
      limits: {
        value_cache_bytes_max: 100_000,
        learn_bytes_max: 10_000,
        part_bytes_max: 500,
        deferred_bytes_max: 16_384,
        batch_bytes_max: 1_000_000,
      },
      runtime: {
        ...PROCESS_RUNTIME,
        connect: (options) => {
          const receive = (from: RemotePeer, received: GroupMessage): void => {
            const passed = this.filter(from.replica, id, received);
            if (passed !== null) options.receive(from, passed);
          };
          return PROCESS_RUNTIME.connect({ ...options, receive });
        },
      },
      onFailure: (error) => this.failures.push(error),
    });
    this.running.set(id, { node, log, machine });
  }

  async stop(id: number): Promise<void> {
    const { node, log } = this.at(id);
    this.running.delete(id);
    await node.close();
    await log.close();
  }

  /** Simulates a crash by restoring a copy of the log that was taken before it was closed. */
  async crash(id: number): Promise<void> {
    const { node, log } = this.at(id);
    this.running.delete(id);
    await node.close();
    const folder = this.#folderOf(id);
    cpSync(folder, `${folder}.crashed`, { recursive: true, filter: (path) => !/^lock-/.test(basename(path)) });
    await log.close();
    rmSync(folder, { recursive: true });
    renameSync(`${folder}.crashed`, folder);
  }

  /** Deletes the data of a stopped replica. */
  wipe(id: number): void {
    rmSync(this.#folderOf(id), { recursive: true });
  }

  master(): Promise<number> {
    return untilFound(
      'a replica is master',
      () => [...this.running].find(([, { node }]) => node.mastership(0).role === 'master')?.[0],
    );
  }

  /** Adds one item through the current master. */
  async add(): Promise<void> {
    this.#added += 1;
    const queue_id = this.#added % QUEUES;
    await this.#propose(encodeAdd(1, addBody(queue_id, [testItem(`item ${this.#added} ${'x'.repeat(100)}`)])));
  }

  /** Adds items one at a time, so that each gets its own instance. */
  async addAll(count: number): Promise<void> {
    for (let added = 0; added < count; added += 1) await this.add();
  }

  /** Acknowledges all items of all queues, except the newest ones. */
  async acknowledge(except_newest: number): Promise<void> {
    const { machine } = this.at(await this.master());
    const prev = machine.lastCursor(0) - except_newest;
    const queues = Array.from({ length: QUEUES }, (_, queue_id) => queue_id);
    const updates = queues.map((queue_id) => ({ queue_id, consumer_group: CONSUMER_GROUP, prev }));
    if (prev > 0) await this.#propose(encodeCursors(updates));
  }

  /** Trims the acknowledged items and writes a checkpoint on every running replica. */
  async checkpoint(): Promise<void> {
    for (const { node, machine } of [...this.running.values()]) {
      trim(machine);
      await node.checkpoint();
    }
  }

  /** Adds, acknowledges and checkpoints continuously until the returned function is called. */
  load(): () => Promise<void> {
    let is_stopped = false;
    const repeat = async (work: () => Promise<void>): Promise<void> => {
      while (!is_stopped) await work();
    };
    const adding = [1, 2, 3, 4].map(() => repeat(() => this.add()));
    const others = [
      repeat(() => this.acknowledge(20)),
      repeat(() => this.checkpoint().then(() => delay(CHECKPOINT_MS))),
    ];
    return async () => {
      is_stopped = true;
      await Promise.all([...adding, ...others]);
    };
  }

  /** Waits until all running replicas have applied the same instances and none is suspended. */
  async settled(): Promise<void> {
    await until('all replicas have applied the same instances', () => {
      const applied = new Set([...this.running.values()].map(({ node }) => node.appliedThrough(0)));
      const is_suspended = [...this.running.values()].some(({ node }) => node.status(0).is_suspended);
      return applied.size === 1 && !is_suspended;
    });
  }

  /** The log lines and the current status of all replicas, for a failed test. */
  #diagnostics(): string {
    const states = [...this.running].map(([id, { node }]) => {
      const status = { applied: node.appliedThrough(0), not_ready_reason: node.not_ready_reason, ...node.status(0) };
      return `${id} ${JSON.stringify(status)}`;
    });
    return [...this.lines, ...states].join('\n');
  }

  #folderOf(id: number): string {
    return join(this.#folder, String(id));
  }

  async #propose(command: readonly Uint8Array[]): Promise<void> {
    for (;;) {
      const { node } = this.at(await this.master());
      try {
        await node.propose(0, command);
        return;
      } catch (error) {
        if (!(error instanceof PhxError) || !(error.retryable || error.code === 'CLOSED')) throw error;
      }
    }
  }
}

export function trim(machine: StoreStateMachine): void {
  trimAll(machine, () => [CONSUMER_GROUP]);
}
