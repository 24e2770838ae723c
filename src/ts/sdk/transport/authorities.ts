/** Node.js keeps the trusted certificate authorities for each thread, so the lease thread must get them from its parent. */
import type { TlsOptions } from './connector.js';

/** The authorities that this thread trusts by default. Before Node.js 22.15 they are unknown, and the same in all threads. */
export function defaultAuthorities(): string[] | undefined {
  const tls = process.getBuiltinModule?.('node:tls') ?? {};
  return 'getCACertificates' in tls && typeof tls.getCACertificates === 'function'
    ? tls.getCACertificates()
    : undefined;
}

/** Makes TLS options trust the `defaultAuthorities` of another thread. */
export function withAuthorities(tls: TlsOptions | undefined, ca: string[] | undefined): TlsOptions | undefined {
  // The list omits OpenSSL's own store, which the option `ca` would turn off.
  return ca === undefined || ca.join() === defaultAuthorities()?.join() ? tls : { ...tls, ca };
}
