/**
 * Routes the traffic between replicas through relays in this process, which can delay or cut it. A replica's configured
 * address is that of its relay. This needs loopback addresses other than 127.0.0.1, which Linux provides.
 */
import { readFile, writeFile } from 'node:fs/promises';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { join } from 'node:path';
import type { LocalCluster } from '../../harness/local_cluster.js';

/** Forwards the traffic of one connection. `replica` is the index of the replica that is being called. */
export type Relay = (caller: Socket, callee: Socket, replica: number) => void;

const relayIpOf = (replica: number): string => `127.0.1.${replica + 1}`;
const serverIpOf = (replica: number): string => `127.0.2.${replica + 1}`;

/**
 * Rewrites the addresses of the stores or lock servers of a prepared cluster, so that their Paxos traffic passes
 * through `relay`. RPC traffic is forwarded unchanged. Resolves to the relay servers, which the caller must close.
 */
export async function relayPeers(cluster: LocalCluster, service: 'store' | 'lock', relay: Relay): Promise<Server[]> {
  const relays: Server[] = [];
  const etc = join(cluster.folder, 'etc');
  const replicas = service === 'store' ? cluster.stores : cluster.locks;
  for (const replica of replicas.keys()) {
    const { ip, port, paxos_port } = service === 'store' ? cluster.storeAddress(replica) : cluster.lockAddress(replica);
    const addresses = `BindIP = ${relayIpOf(replica)}\nListenIP = ${serverIpOf(replica)}`;
    await edit(join(etc, `${service}_server.${replica}.conf`), `BindIP = ${ip}`, addresses);
    await edit(join(etc, `${service}config.conf`), `"ip": "${ip}"`, `"ip": "${relayIpOf(replica)}"`);
    relays.push(
      await listen(replica, port, (caller, callee) => forward(caller, callee)),
      await listen(replica, paxos_port, relay),
    );
  }
  return relays;
}

function listen(replica: number, port: number, relay: Relay): Promise<Server> {
  const server = createServer({ noDelay: true }, (caller) => {
    relay(caller, connect({ host: serverIpOf(replica), port, noDelay: true }), replica);
  });
  return new Promise((resolve) => server.listen(port, relayIpOf(replica), () => resolve(server)));
}

/** Forwards the bytes and the close of each socket to the other, at once or after `delay_ms`. */
export function forward(caller: Socket, callee: Socket, delay_ms?: number): void {
  const later = (step: () => void): unknown => (delay_ms === undefined ? step() : setTimeout(step, delay_ms));
  for (const [from, to] of [
    [caller, callee],
    [callee, caller],
  ] as const) {
    from.on('data', (bytes) => later(() => to.write(bytes)));
    from.on('error', () => from.destroy());
    from.on('close', () => later(() => to.destroy()));
  }
}

/** Replaces the first occurrence of `before` in a file, and throws if there is none. */
async function edit(path: string, before: string, after: string): Promise<void> {
  const text = await readFile(path, 'utf8');
  if (!text.includes(before)) throw new Error(`${path} has no ${before}`);
  await writeFile(path, text.replace(before, after));
}
