import { isIPv4 } from 'node:net';
import { PhxError } from '../errors.js';

/** An address as it appears in messages and configuration files. */
export interface Endpoint {
  readonly ip: string;
  readonly port: number;
  readonly paxos_port?: number;
}

/**
 * Encodes an address as the uint64 by which hash rings hash and sort it. The high 32 bits are the IP address with its
 * first byte lowest, followed by 16 bits each for `port` and `paxos_port`. Throws PhxError CONFIG if `ip` is not a
 * dotted IPv4 address.
 */
export function encodeAddr({ ip, port, paxos_port = 0 }: Endpoint): bigint {
  if (!isIPv4(ip)) throw new PhxError('CONFIG', `${JSON.stringify(ip)} is not a dotted IPv4 address`);
  let bytes = 0;
  for (const [i, byte] of ip.split('.').entries()) bytes += Number(byte) * 256 ** i;
  return (BigInt(bytes) << 32n) | (BigInt(port & 0xffff) << 16n) | BigInt(paxos_port & 0xffff);
}
