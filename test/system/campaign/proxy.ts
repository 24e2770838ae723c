/** The network between the workloads' clients and one node. */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';

/** A TCP proxy on loopback. */
export interface CuttingProxy {
  readonly url: string;
  /** Holds back all replies for a while and then cuts every connection, so clients repeat requests that took effect. */
  cut(silence_ms: number): Promise<void>;
}

/** Starts a proxy to the node with this URL. */
export async function startProxy(target: string): Promise<CuttingProxy> {
  const { hostname: host, port } = new URL(target);
  const upstreams = new Set<Socket>();
  const server = createServer({ noDelay: true }, (client) => {
    const upstream = connect({ host, port: Number(port), noDelay: true });
    const close = (): void => {
      upstreams.delete(upstream);
      upstream.destroy();
      client.destroy();
    };
    upstreams.add(upstream);
    for (const socket of [client, upstream]) socket.on('error', close).on('close', close);
    client.pipe(upstream).pipe(client);
  });
  const cut = async (silence_ms: number): Promise<void> => {
    for (const upstream of upstreams) upstream.unpipe();
    await delay(silence_ms);
    for (const upstream of upstreams) upstream.destroy();
  };
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return { url: `https://127.0.0.1:${(server.address() as AddressInfo).port}`, cut };
}
