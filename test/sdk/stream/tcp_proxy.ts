/** A TCP proxy on loopback that records what clients send, and can disturb their WebSockets. */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import type { ExecutionContext } from 'ava';

/** What the proxy does with an upgrade. With `swallow`, it passes the handshake and nothing after it. */
export type UpgradeRule = 'pass' | 'refuse' | 'hang' | 'swallow';

/** Starts the proxy. `requests` lists the method and the last part of the path of each HTTP request. */
export async function tcpProxy(t: ExecutionContext, target: string, rule: UpgradeRule = 'pass') {
  const sockets = new Set<Socket>();
  const streams = new Set<Socket>();
  const proxy = {
    url: '',
    requests: [] as string[],
    /** The first byte of each piece that a client has sent on a WebSocket, which has the opcode. */
    opcodes: [] as number[],
    /** The mask of each short frame that begins a piece. */
    masks: [] as string[],
    /** While set, the bytes of the open WebSockets are dropped. Later ones work. */
    dropped: new Set<Socket>(),
    /** The WebSockets pass only this many more bytes to their clients. */
    download_bytes: Number.POSITIVE_INFINITY,
    blackhole: () => {
      for (const socket of streams) proxy.dropped.add(socket);
    },
    cut: () => {
      for (const socket of streams) socket.destroy();
    },
  };
  const server = createServer({ noDelay: true }, (client) => {
    const upstream = connect({ port: Number(new URL(target).port), host: '127.0.0.1', noDelay: true });
    for (const [one, other] of [
      [client, upstream],
      [upstream, client],
    ] as const) {
      sockets.add(one);
      one.on('error', () => undefined).on('close', () => proxy.dropped.has(client) || other.destroy());
    }
    upstream.on('data', (all) => {
      const bytes = streams.has(client) ? all.subarray(0, Math.min(all.length, proxy.download_bytes)) : all;
      if (streams.has(client)) proxy.download_bytes -= bytes.length;
      if (!proxy.dropped.has(client)) client.write(bytes);
    });
    client.on('data', (bytes) => {
      if (streams.has(client)) {
        proxy.opcodes.push((bytes[0] ?? 0) & 0xf);
        if ((bytes[1] ?? 0xff) < 0xfe) proxy.masks.push(bytes.toString('hex', 2, 6));
        if (rule !== 'swallow' && !proxy.dropped.has(client)) upstream.write(bytes);
        return;
      }
      const [, method, name] = /^([A-Z]+) [^ ?]*\/([^ ?]+)/.exec(bytes.toString('latin1')) ?? [];
      if (method !== undefined) proxy.requests.push(`${method} ${name}`);
      if (name === 'stream' && rule === 'refuse') client.end('HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n');
      else if (name !== 'stream' || rule !== 'hang') upstream.write(bytes);
      if (name === 'stream') streams.add(client);
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  proxy.url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return proxy;
}
