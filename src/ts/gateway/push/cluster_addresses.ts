import { lookup } from 'node:dns/promises';
import { isIP } from 'node:net';
import { networkInterfaces } from 'node:os';
import { isSocketPath } from '../../common/net/address.js';
import { pause } from '../../common/time/backoff.js';
import type { GatewayEndpoint } from '../../protocol/messages.js';
import type { Topology } from '../../store_client/queues/connection/connection.js';
import type { AddressRules } from './address_filter.js';

/** How long an address or port still counts after it was last seen. A new master first knows only some gateways. */
const REMEMBER_MS = 60_000;
/** How often the host names of the stores are resolved. */
const RESOLVE_MS = 10_000;
/** How long an update waits for the resolver. A later answer counts from the next update. */
const RESOLVE_WAIT_MS = 500;

/** Collects the addresses and ports of the cluster's stores and gateways, to which no request may be pushed. */
export class ClusterAddresses {
  /** When each address and each port was last seen, on the monotonic clock. */
  readonly #seen = new Map<string | number, number>();
  /** When each host name is resolved again; Infinity while the resolver works on it. */
  readonly #resolve_ms = new Map<string, number>();

  /** Notes where the gateways listen. */
  addGateways(gateways: readonly GatewayEndpoint[]): void {
    const now_ms = performance.now();
    for (const [each, seen_ms] of this.#seen) if (now_ms - seen_ms > REMEMBER_MS) this.#seen.delete(each);
    for (const { address, ports } of gateways) this.#add([address, ...ports]);
  }

  /** Adds this machine and the stores, and returns all that is known, sorted. */
  async current({ stores }: Topology): Promise<Pick<AddressRules, 'cluster_addresses' | 'cluster_ports'>> {
    const replicas = stores.flatMap(({ addrs }) => addrs).filter(({ ip }) => !isSocketPath(ip));
    this.#add(replicas.flatMap(({ ip, port, paxos_port }) => [ip, port, paxos_port]));
    this.#add(ownAddresses());
    const names = replicas.map(({ ip }) => ip).filter((host) => isIP(host) === 0);
    const resolved = new AbortController();
    void Promise.all(names.map((name) => this.#resolve(name))).then(() => resolved.abort());
    await pause(RESOLVE_WAIT_MS, resolved.signal);
    const seen = [...this.#seen.keys()].sort();
    return {
      cluster_addresses: seen.filter((each) => typeof each === 'string'),
      cluster_ports: seen.filter((each) => typeof each === 'number'),
    };
  }

  async #resolve(name: string): Promise<void> {
    if (performance.now() < (this.#resolve_ms.get(name) ?? 0)) return;
    this.#resolve_ms.set(name, Number.POSITIVE_INFINITY);
    const found = await lookup(name, { all: true }).catch(() => []);
    this.#add(found.map(({ address }) => address));
    this.#resolve_ms.set(name, performance.now() + RESOLVE_MS);
  }

  #add(values: readonly (string | number)[]): void {
    const now_ms = performance.now();
    for (const value of values) if (typeof value === 'number' || isIP(value) !== 0) this.#seen.set(value, now_ms);
  }
}

function ownAddresses(): string[] {
  try {
    return Object.values(networkInterfaces()).flatMap((list = []) => list.map(({ address }) => address));
  } catch {
    // A sandbox may forbid the netlink socket that lists the interfaces.
    return [];
  }
}
