/** The campaign's namespace is the router between the machines, and the clients run in it. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { inTurns, shell } from './namespace.js';

/** The address of the clients and of the push receiver. */
export const CLIENTS = '10.0.255.1';
/** The nodes' peer ports begin here. */
export const PEER_PORT_MIN = 7401;

/** A direction in which all packets are lost. */
export interface Cut {
  readonly from: string;
  readonly to: string;
  /** Loses only the packets to peer ports, so connections that `to` opens still work. */
  readonly only_calls?: boolean;
}

/** Returns the address of a machine. */
export function hostOf(index: number): string {
  return `10.0.${index}.2`;
}

/** The links and the packet filter. */
export class Network {
  readonly #cuts = new Set<Cut>();
  readonly #inTurn = inTurns();

  static async create(): Promise<Network> {
    await shell(`
      ip link set lo up; ip address add ${CLIENTS}/32 dev lo; echo 1 > /proc/sys/net/ipv4/ip_forward
      iptables -N LOSE; iptables -A LOSE -j DROP`);
    return new Network();
  }

  /** Creates the network namespace of a machine, and resolves to the command that runs a program in it. */
  async addMachine(index: number): Promise<string[]> {
    const holder = spawn('unshare', ['--net', 'sh', '-c', 'echo up; exec cat'], { stdio: ['pipe', 'pipe', 'inherit'] });
    await once(holder.stdout, 'data');
    const [link, router, enter] = [`n${index}`, `10.0.${index}.1`, ['nsenter', '--target', `${holder.pid}`, '--net']];
    await shell(`
      ip link add ${link} type veth peer name uplink netns ${holder.pid}
      ip address add ${router}/30 dev ${link}; ip link set ${link} up
      ${enter.join(' ')} sh -ec 'ip link set lo up; ip address add ${hostOf(index)}/30 dev uplink
        ip link set uplink up; ip route add default via ${router}'`);
    return enter;
  }

  /** Whether nothing is lost between two addresses, in either direction. */
  connects(one: string, other: string): boolean {
    return ![...this.#cuts].some(({ from, to }) => (from === one && to === other) || (from === other && to === one));
  }

  /** Applies the cuts all at once. */
  cut(cuts: readonly Cut[]): Promise<void> {
    return this.#inTurn(async () => {
      for (const cut of cuts) this.#cuts.add(cut);
      await this.#apply([...this.#cuts]);
    });
  }

  heal(cuts: readonly Cut[]): Promise<void> {
    return this.#inTurn(async () => {
      await this.#apply([...this.#cuts].filter((cut) => !cuts.includes(cut)));
      for (const cut of cuts) this.#cuts.delete(cut);
    });
  }

  /** Resolves to the number of packets that the cuts have dropped. */
  async lostPackets(): Promise<number> {
    return Number(/^\s*(\d+).*DROP/m.exec(await shell('iptables --list LOSE --verbose --numeric --exact'))?.[1]);
  }

  async #apply(cuts: readonly Cut[]): Promise<void> {
    const rules = cuts.map(({ from, to, only_calls }) => {
      const match = to === CLIENTS ? `INPUT -s ${from}` : `FORWARD -s ${from} -d ${to}`;
      return `-A ${match} ${only_calls ? `-p tcp --dport ${PEER_PORT_MIN}:9999` : ''} -j LOSE`;
    });
    const table = ['*filter', '-F FORWARD', '-F INPUT', ...rules, 'COMMIT'].join('\n');
    await shell('echo "$1" | iptables-restore --noflush', table);
  }
}
