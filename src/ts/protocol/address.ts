import { isIPv4 } from 'node:net';
import { murmurHash64A } from './hash.js';

/** An address as it appears in messages and configuration files. */
export interface Endpoint {
  /** A host name or an IP address. */
  readonly ip: string;
  readonly port: number;
  readonly paxos_port?: number;
}

/**
 * Encodes an address as the uint64 by which hash rings hash and sort it. An IPv4 address is encoded as in the C++
 * original: the high 32 bits are the IP address with its first byte lowest, followed by 16 bits each for `port` and
 * `paxos_port`. Any other host is hashed as text, with the two ports as the seed, so the result does not depend on what
 * a name resolves to. Routing depends on both encodings, so they must never change.
 */
export function encodeAddr({ ip, port, paxos_port = 0 }: Endpoint): bigint {
  const ports = (BigInt(port & 0xffff) << 16n) | BigInt(paxos_port & 0xffff);
  if (!isIPv4(ip)) return murmurHash64A(Buffer.from(ip, 'utf8'), ports);
  let bytes = 0;
  for (const [i, byte] of ip.split('.').entries()) bytes += Number(byte) * 256 ** i;
  return (BigInt(bytes) << 32n) | ports;
}
