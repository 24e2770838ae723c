/** The network between the clients and one node. */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';
import type { ExecutionContext } from 'ava';

/** A TCP proxy on loopback. */
export interface CuttingProxy {
  readonly url: string;
  /** Holds back all replies for a while and then cuts every connection, so clients repeat requests that took effect. */
  cut(silence_ms: number): Promise<void>;
}

/** Starts a proxy that closes after the test. */
export async function startProxy(t: ExecutionContext, target: string): Promise<CuttingProxy> {
  const upstreams = new Set<Socket>();
  const server = createServer({ noDelay: true }, (client) => {
    const upstream = connect({ port: Number(new URL(target).port), host: '127.0.0.1', noDelay: true });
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
  t.teardown(() => {
    server.close();
    return cut(0);
  });
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, cut };
}
