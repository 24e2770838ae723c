/**
 * One site of the `site_loss` benchmark: a network namespace with a link to the benchmark's own namespace. The nodes
 * reach each other through relays in the benchmark's process, which add the delay, so the kernel needs no netem.
 */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { join } from 'node:path';
import { PHXQUEUE, ServeProcess } from '../../harness/serve_cluster.js';
import { forward } from '../common/relays.js';

const FIRST_PORT = 7400;

/** A namespace with one node of each store. Use it only inside a namespace that the benchmark has made. */
export class Site {
  readonly name: string;
  readonly nodes: ServeProcess[] = [];
  /** The two ends of the link. These addresses are reserved for documentation. */
  readonly #hub_ip: string;
  readonly #ip: string;
  readonly #holder: ChildProcess;
  readonly #relays: Server[] = [];
  readonly #sockets = new Set<Socket>();
  #is_lost = false;

  private constructor(number: number, holder: ChildProcess) {
    this.name = `site${number}`;
    this.#hub_ip = `192.0.2.${4 * number + 1}`;
    this.#ip = `192.0.2.${4 * number + 2}`;
    this.#holder = holder;
  }

  /** Makes the namespace and its link. The namespace ends with this process. */
  static async create(number: number): Promise<Site> {
    const holder = spawn('unshare', ['-n', 'sh', '-c', 'echo up; exec cat'], { stdio: ['pipe', 'pipe', 'inherit'] });
    await once(holder.stdout, 'data');
    const site = new Site(number, holder);
    const link = `ip link add ${site.name} type veth peer name uplink netns ${holder.pid}`;
    execFileSync('sh', [
      '-ec',
      `${link}; ip address add ${site.#hub_ip}/30 dev ${site.name}; ip link set ${site.name} up`,
    ]);
    site.#inside(`ip link set lo up; ip address add ${site.#ip}/30 dev uplink`);
    site.reconnect();
    return site;
  }

  /** Prepares a further node, whose peer traffic with other sites takes `delay_ms` in each direction. */
  async newNode(folder: string, delay_ms: number, env: Readonly<Record<string, string>>): Promise<ServeProcess> {
    const api_port = FIRST_PORT + 10 * this.nodes.length;
    const port = api_port + 1;
    const args = ['--site', this.name, '--self', `${this.#hub_ip}:${port}`, '--peer-listen', `${this.#ip}:${port}`];
    const data = join(folder, `${this.name}-${port}`);
    const options = { args: [...args, '--insecure'], env };
    const node = new ServeProcess(`${this.#ip}:${api_port}`, `${this.#hub_ip}:${port}`, data, options);
    node.program = `${data}.sh`;
    const script = `#!/bin/sh\nexec nsenter --target ${this.#holder.pid} --net '${PHXQUEUE}' "$@"\n`;
    await writeFile(node.program, script, { mode: 0o755 });
    const relay = createServer({ noDelay: true }, (caller) => {
      this.#sockets.add(caller.on('error', () => undefined).on('close', () => this.#sockets.delete(caller)));
      // A lost site answers nothing, and does not even refuse a connection.
      if (this.#is_lost) return void caller.resume();
      const callee = connect({ host: this.#ip, port, noDelay: true });
      forward(caller, callee, caller.remoteAddress === this.#ip ? undefined : delay_ms);
    });
    await once(relay.listen(port, this.#hub_ip), 'listening');
    this.#relays.push(relay);
    this.nodes.push(node);
    return node;
  }

  /** Cuts the link, and then kills the nodes, so that no peer sees a connection close. */
  async lose(): Promise<void> {
    this.#is_lost = true;
    this.#inside('ip link set uplink down');
    await Promise.all(this.nodes.map((node) => node.kill()));
  }

  /** Brings the link up. It starts no node. */
  reconnect(): void {
    this.#inside(`ip link set uplink up; ip route replace default via ${this.#hub_ip}`);
    for (const socket of this.#sockets) socket.destroy();
    this.#is_lost = false;
  }

  async close(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.kill()));
    for (const relay of this.#relays) relay.close();
    this.#holder.kill();
  }

  #inside(script: string): void {
    execFileSync('nsenter', ['--target', String(this.#holder.pid), '--net', 'sh', '-ec', script]);
  }
}
