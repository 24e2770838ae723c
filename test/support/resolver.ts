/** Replaces the system resolver in this process, so that tests never query a DNS server. */
import dns, { type LookupOptions } from 'node:dns';
import { createServer, isIP } from 'node:net';

/** The addresses of each name. Other names do not resolve. A promise delays the answer. */
export const NAMES = new Map<string, readonly string[] | Promise<readonly string[]>>([['localhost', ['127.0.0.1']]]);
/** Every name that was looked up, in order. */
export const LOOKUPS: string[] = [];

/** Whether this machine can listen on the IPv6 loopback address. */
export function hasIpv6(): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer().on('error', () => resolve(false));
    server.listen(0, '::1', () => server.close(() => resolve(true)));
  });
}

type Callback = (error: Error | null, ...result: unknown[]) => void;

async function answer(host: string, options: LookupOptions, callback: Callback): Promise<void> {
  if (isIP(host) === 0) LOOKUPS.push(host);
  const found = await (isIP(host) === 0 ? NAMES.get(host.toLowerCase()) : [host]);
  const addresses = (found ?? []).map((address) => ({ address, family: isIP(address) }));
  const [first] = addresses;
  if (first === undefined) {
    callback(Object.assign(new Error(`getaddrinfo ENOTFOUND ${host}`), { code: 'ENOTFOUND', syscall: 'getaddrinfo' }));
  } else if (options.all === true) callback(null, addresses);
  else callback(null, first.address, first.family);
}

Reflect.set(dns, 'lookup', (host: string, options: LookupOptions | Callback, callback: Callback) =>
  typeof options === 'function' ? answer(host, {}, options) : answer(host, options, callback),
);
