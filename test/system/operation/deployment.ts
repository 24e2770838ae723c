/**
 * The tests in this folder check the rules of everyday operation, on real processes and through public interfaces.
 * This file gives both kinds of deployment the same controls.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { appendFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { freePorts } from '../../../harness/free_ports.js';
import { LocalCluster } from '../../../harness/local_cluster.js';
import { HAS_PYTHON } from '../../../harness/python.js';
import { assert } from '../../../src/ts/errors.js';
import { FIRST_PARTITION_NUMBER } from '../../../src/ts/protocol/queues/limits.js';
import { scratchFolder } from '../../support/folders.js';
import { PHXQUEUE, Run } from '../../support/processes.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';

/** The poll interval for conditions whose check makes a request. */
export const POLL_MS = 100;
const PROBE_MS_MAX = 2_000;
const SERVE_PAXOS_GROUPS = 16;
const PRINTED_CHARACTERS_MAX = 3_000;
const AVAILABLE = {
  python: HAS_PYTHON,
  cc: process.platform === 'linux' && spawnSync('cc', ['--version']).status === 0,
};

/** Declares a serial test that is skipped if the machine lacks one of the programs. */
export function testWith(
  ...programs: (keyof typeof AVAILABLE)[]
): (title: string, body: (t: ExecutionContext) => Promise<void>) => void {
  return (title, body) => {
    if (programs.every((program) => AVAILABLE[program])) test.serial(title, body);
    else test.serial.skip(`${title} (needs ${programs.join(' and ')})`, body);
  };
}

/** Sends a signal to a process, waits for its end, and resolves to its exit status. */
export async function endProcess(run: Run, signal: NodeJS.Signals): Promise<number | null> {
  run.child.kill(signal);
  await until(`the process has ended after ${signal}`, () => hasEnded(run));
  return (await run.ended()).status;
}

/** Whether a process has exited or was killed. */
export function hasEnded({ child }: Run): boolean {
  return child.exitCode !== null || child.signalCode !== null;
}

interface NodePlan {
  readonly command: readonly string[];
  readonly url: string;
  readonly admin_url: string;
}

/** A running node of `phxqueue serve`, or a store replica of a deployment from files. */
export class ClusterNode {
  /** The URL of the HTTP API. */
  readonly url: string;
  readonly #admin_url: string;
  readonly #disk_path: string;
  readonly #spawn: () => Run;
  #run: Run;

  constructor({ command, url, admin_url }: NodePlan, folder: string, slow_syncs: string | null) {
    this.url = url;
    this.#admin_url = admin_url;
    this.#disk_path = join(folder, `${new URL(url).port}.disk`);
    writeFileSync(this.#disk_path, Uint32Array.of(0, 0));
    const [program = '', ...args] = slow_syncs === null ? command : [slow_syncs, this.#disk_path, ...command];
    this.#spawn = () => new Run(program, args, { cwd: folder });
    this.#run = this.#spawn();
  }

  /** The end of the output since the last start. */
  get output(): string {
    return (this.#run.stdout + this.#run.stderr).slice(-PRINTED_CHARACTERS_MAX);
  }

  start(): void {
    assert(hasEnded(this.#run), 'a node must stop before it starts again');
    this.#run = this.#spawn();
  }

  /** Stops the node with SIGTERM, and resolves to its exit status. */
  stop(): Promise<number | null> {
    return endProcess(this.#run, 'SIGTERM');
  }

  async kill(): Promise<void> {
    await endProcess(this.#run, 'SIGKILL');
  }

  /** Makes the node silent without closing its ports, like a machine that hangs. */
  freeze(): void {
    this.#run.child.kill('SIGSTOP');
  }

  /** Needs the option `adjustable_disks`. A rate of 0 means no limit. */
  setDisk({ sync_ms = 0, bytes_per_s = 0 }): void {
    // The file is mapped while the node runs, and must not be truncated.
    writeFileSync(this.#disk_path, Uint32Array.of(1_000 * sync_ms, bytes_per_s), { flag: 'r+' });
  }

  async isReady(): Promise<boolean> {
    try {
      const reply = await fetch(`${this.#admin_url}/readyz`, { signal: AbortSignal.timeout(PROBE_MS_MAX) });
      await reply.text();
      return reply.ok;
    } catch {
      return false;
    }
  }

  ready(): Promise<void> {
    const isReady = (): Promise<boolean> => {
      if (hasEnded(this.#run)) throw new Error(`the node ${this.url} has exited:\n${this.output}`);
      return this.isReady();
    };
    return until(`the node ${this.url} is ready`, isReady, POLL_MS);
  }

  /** Adds up the series of a metric. A name with labels selects one series. */
  async metric(name: string): Promise<number> {
    const reply = await fetch(`${this.#admin_url}/metrics`, { signal: AbortSignal.timeout(TEST_TIMEOUT_MS) });
    const series = (await reply.text())
      .split('\n')
      .filter((line) => line.startsWith(`${name} `) || line.startsWith(`${name}{`));
    if (series.length === 0) throw new Error(`the node ${this.url} does not report ${name}`);
    return series.reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0);
  }
}

/** The nodes of one store. They are killed after the test. */
export interface Deployment {
  readonly nodes: readonly ClusterNode[];
  readonly urls: readonly string[];
  node(index: number): ClusterNode;
  /** Waits until `/readyz` succeeds on every node. */
  ready(): Promise<void>;
  /** Waits for the master of the first partition that was created. From files, that node leads all queues. */
  master(): Promise<ClusterNode>;
}

/** A deployment from files, with one Paxos group and one configured consumer. */
export interface FileDeployment extends Deployment {
  readonly global_config_path: string;
  readonly consumer_port: number;
}

/** Starts a cluster of `phxqueue serve`. Adjustable disks need `cc`. */
export async function deployServe(
  t: ExecutionContext,
  { nodes = 3, adjustable_disks = false } = {},
): Promise<Deployment> {
  const folder = scratchFolder(t);
  const addresses = (await freePorts(2 * nodes)).map((port) => `127.0.0.1:${port}`);
  const peers = addresses.splice(nodes);
  const plans = addresses.map((listen, index) => {
    const command = [PHXQUEUE, 'serve', '--data', join(folder, `node-${index}`), '--listen', listen];
    if (nodes > 1) command.push('--peers', peers.join(), '--self', String(peers[index]));
    return { command, url: `http://${listen}`, admin_url: `http://${listen}` };
  });
  return launch(t, folder, plans, adjustable_disks, FIRST_PARTITION_NUMBER % SERVE_PAXOS_GROUPS);
}

/** Starts the stores of a deployment from files. Only with `api` do they serve their `urls`. */
export async function deployFiles(
  t: ExecutionContext,
  { nodes = 3, queues = 4, api = false, adjustable_disks = false } = {},
): Promise<FileDeployment> {
  const folder = scratchFolder(t);
  const files = await LocalCluster.prepare({ folder, stores: nodes, consumers: 1, queues });
  const plans = (await freePorts(nodes)).map((port, index) => {
    const conf = join(folder, 'etc', `store_server.${index}.conf`);
    if (api) appendFileSync(conf, `\n[Api]\nPort = ${port}\n`);
    return {
      command: [resolve('bin/store_main'), '-c', conf],
      url: `http://127.0.0.1:${port}`,
      admin_url: files.storeUrl(index, ''),
    };
  });
  const deployment = await launch(t, folder, plans, adjustable_disks, 0);
  return { global_config_path: files.global_config_path, consumer_port: files.consumerIdentity(0).port, ...deployment };
}

async function launch(
  t: ExecutionContext,
  folder: string,
  plans: readonly NodePlan[],
  adjustable_disks: boolean,
  paxos_group: number,
): Promise<Deployment> {
  const slow_syncs = adjustable_disks ? join(folder, 'slow_syncs') : null;
  if (slow_syncs !== null) execFileSync('cc', ['-pthread', '-o', slow_syncs, resolve('bench/common/slow_syncs.c')]);
  const nodes = plans.map((plan) => new ClusterNode(plan, folder, slow_syncs));
  t.teardown(async () => {
    if (!t.passed) for (const { url, output } of nodes) t.log(`${url}:\n${output}`);
    await Promise.all(nodes.map((node) => node.kill()));
  });
  const deployment: Deployment = {
    nodes,
    urls: nodes.map(({ url }) => url),
    node(index) {
      const node = nodes[index];
      assert(node !== undefined, `the deployment must have a node ${index}`);
      return node;
    },
    async ready() {
      await Promise.all(nodes.map((node) => node.ready()));
    },
    async master() {
      const name = `phxqueue_store_master{group="${paxos_group}"}`;
      let index = -1;
      const hasMaster = async (): Promise<boolean> => {
        index = (await Promise.all(nodes.map((node) => node.metric(name).catch(() => 0)))).indexOf(1);
        return index !== -1;
      };
      await until('a node is master', hasMaster, POLL_MS);
      return deployment.node(index);
    },
  };
  await deployment.ready();
  return deployment;
}

/** Counts the items that a deployment from files holds. */
export async function storedItems(deployment: FileDeployment): Promise<number> {
  return (await deployment.master()).metric('phxqueue_store_queue_items');
}

/**
 * Restarts each node as soon as all are ready, and awaits `whileDown` between its stop and its start. The master goes
 * first, so that the leadership is certain to move.
 */
export async function rollingRestart(
  t: ExecutionContext,
  deployment: Deployment,
  whileDown: () => Promise<void>,
): Promise<void> {
  const master = await deployment.master();
  for (const node of [master, ...deployment.nodes.filter((other) => other !== master)]) {
    t.is(await node.stop(), 0, 'the node stops gracefully');
    await whileDown();
    node.start();
    await deployment.ready();
  }
}
