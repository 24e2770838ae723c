/** Makes the proxy of the tests record what clients send, and disturb their WebSockets. */

import type { ExecutionContext } from 'ava';
import { FaultProxy, type Link } from '../../support/proxy.js';

/** What the proxy does with an upgrade. With `swallow`, it passes the handshake and nothing after it. */
export type UpgradeRule = 'pass' | 'refuse' | 'hang' | 'swallow';

/** Starts the proxy. `requests` lists the method and the last part of the path of each HTTP request. */
export async function tcpProxy(t: ExecutionContext, target: string, rule: UpgradeRule = 'pass') {
  const streams = new Set<Link>();
  const proxy = {
    url: '',
    requests: [] as string[],
    /** The first byte of each piece that a client has sent on a WebSocket, which has the opcode. */
    opcodes: [] as number[],
    /** The mask of each short frame that begins a piece. */
    masks: [] as string[],
    /** The WebSockets pass only this many more bytes to their clients. */
    download_bytes: Number.POSITIVE_INFINITY,
    /** Silences the open WebSockets. Later ones work. */
    blackhole: () => {
      for (const link of streams) link.is_frozen = true;
    },
    cut: () => {
      for (const { client } of streams) client.destroy();
    },
  };
  const filterDownload = (all: Buffer) => {
    const bytes = all.subarray(0, Math.min(all.length, proxy.download_bytes));
    proxy.download_bytes -= bytes.length;
    return bytes;
  };
  const filterUpload = (bytes: Buffer) => {
    proxy.opcodes.push((bytes[0] ?? 0) & 0xf);
    if ((bytes[1] ?? 0xff) < 0xfe) proxy.masks.push(bytes.toString('hex', 2, 6));
    return rule === 'swallow' ? undefined : bytes;
  };
  const filterRequest = (link: Link, bytes: Buffer) => {
    const [, method, name] = /^([A-Z]+) [^ ?]*\/([^ ?]+)/.exec(bytes.toString('latin1')) ?? [];
    if (method !== undefined) proxy.requests.push(`${method} ${name}`);
    if (name !== 'stream') return bytes;
    streams.add(link);
    if (rule === 'refuse') link.client.end('HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n');
    return rule === 'refuse' || rule === 'hang' ? undefined : bytes;
  };
  const server = await FaultProxy.start(target, (link, direction, bytes) => {
    if (streams.has(link)) return direction === 'requests' ? filterUpload(bytes) : filterDownload(bytes);
    return direction === 'requests' ? filterRequest(link, bytes) : bytes;
  });
  t.teardown(() => server.close());
  proxy.url = server.url;
  return proxy;
}
