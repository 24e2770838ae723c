/** Decides where a gateway may push to. It does no I/O: the caller resolves names, and asks about each address. */
import { BlockList, isIP, isIPv6 } from 'node:net';
import { canonicalHost, isHost, isLoopback } from '../../common/net/address.js';
import { PhxError } from '../../errors.js';

/** What the filter knows about its gateway and cluster. */
export interface AddressRules {
  /** The entries of `--push-allow`: addresses, ranges such as `10.0.0.0/8`, host names, and `*.domain`. */
  readonly allow: readonly string[];
  /** Whether the gateway requires API keys. Without keys, only local users can set a URL, so loopback is allowed. */
  readonly has_keys: boolean;
  /** The IP addresses of the cluster's machines. Loopback always counts as one of them. */
  readonly cluster_addresses: readonly string[];
  /** The ports on which the cluster's stores and gateways listen. */
  readonly cluster_ports: readonly number[];
}

/** Ranges that no option opens. */
const FORBIDDEN = rangesOf([
  // Link-local, which includes the metadata services of most clouds, and the metadata services of the others.
  ...[
    '169.254.0.0/16',
    'fe80::/10',
    'fd00:ec2::/32',
    'fd20:ce::254',
    '100.100.100.200',
    '168.63.129.16',
    '192.0.0.192',
  ],
  // Unspecified addresses, which reach this machine, and multicast and broadcast.
  ...['0.0.0.0/8', '224.0.0.0/3', 'ff00::/8'],
  // IPv4-compatible, IPv4-translated, Teredo and 6to4 addresses, which stand for an IPv4 address.
  ...['::/96', '::ffff:0:0:0/96', '2001::/32', '2002::/16'],
]);
/** The IPv4 ranges that are not public. */
const PRIVATE_V4 = rangesOf([
  ...['10.0.0.0/8', '172.16.0.0/12', '192.168.0.0/16', '100.64.0.0/10'],
  // Reserved for protocols, benchmarks and documentation.
  ...['192.0.0.0/24', '198.18.0.0/15', '192.0.2.0/24', '198.51.100.0/24', '203.0.113.0/24'],
]);
const GLOBAL_V6 = rangesOf(['2000::/3']);
const RESERVED_V6 = rangesOf(['2001::/23', '2001:db8::/32', '3fff::/20']);
/** An IPv4-mapped or NAT64 address, as `URL` spells it. */
const EMBEDDED_V4 = /^\[(?:::ffff:|64:ff9b::)([\da-f]{1,4}):([\da-f]{1,4})\]$/;

/** Applies {@link AddressRules}. */
export class AddressFilter {
  readonly #rules: AddressRules;
  readonly #allowed_ranges: BlockList;
  readonly #allowed_names: readonly string[];
  readonly #cluster_addresses: ReadonlySet<string>;

  /** Throws PhxError CONFIG if an entry of `allow` is malformed. */
  constructor(rules: AddressRules) {
    checkAllowList(rules.allow);
    this.#rules = rules;
    this.#allowed_ranges = rangesOf(rules.allow.filter(isRange));
    this.#allowed_names = rules.allow.filter((entry) => !isRange(entry)).map(plainName);
    this.#cluster_addresses = new Set(rules.cluster_addresses.map(plainAddress));
  }

  /** Returns why the gateway must not connect to an IP address of `host`, or null if it may. */
  refusal(host: string, resolved: string, port: number): string | null {
    if (isIP(resolved) === 0) return 'the host has no IP address';
    const address = plainAddress(resolved);
    const family = isIPv6(address) ? 'ipv6' : 'ipv4';
    const is_loopback = isLoopback(address);
    if (!is_loopback && FORBIDDEN.check(address, family))
      return 'push never connects to a link-local or reserved address';
    if (this.#rules.cluster_ports.includes(port) && (is_loopback || this.#cluster_addresses.has(address))) {
      return "push never connects to the cluster's own ports";
    }
    if (this.#allowed_ranges.check(address, family) || this.#isAllowedName(plainName(host))) return null;
    if (is_loopback) return this.#rules.has_keys ? 'with API keys, a loopback address needs --push-allow' : null;
    const is_public =
      family === 'ipv4'
        ? !PRIVATE_V4.check(address, family)
        : GLOBAL_V6.check(address, family) && !RESERVED_V6.check(address, family);
    return is_public ? null : 'a private address needs --push-allow';
  }

  #isAllowedName(name: string): boolean {
    if (isIP(name) !== 0) return false;
    return this.#allowed_names.some((entry) =>
      entry.startsWith('*.') ? name.endsWith(entry.slice(1)) : name === entry,
    );
  }
}

/** Throws PhxError CONFIG unless every entry of `--push-allow` is well-formed. */
export function checkAllowList(allow: readonly string[]): void {
  const isName = (text: string): boolean => isIP(text) === 0 && isHost(text);
  const wrong = allow.find((entry) => !isRange(entry) && !isName(entry.replace(/^\*\./, '')));
  if (wrong === undefined) return;
  const examples = '10.0.0.0/8, fd00::/8, 127.0.0.1, hooks.internal or *.svc.cluster.local';
  throw new PhxError('CONFIG', `--push-allow: "${wrong}" is not an address range or a host name, such as ${examples}`);
}

function isRange(text: string): boolean {
  const [, address = '', prefix = '0'] = /^([^/%]+)(?:\/(\d{1,3}))?$/.exec(text) ?? [];
  return isIP(address) !== 0 && Number(prefix) <= (isIPv6(address) ? 128 : 32);
}

function rangesOf(ranges: readonly string[]): BlockList {
  const list = new BlockList();
  for (const range of ranges) {
    const [address = '', prefix] = range.split('/');
    const family = isIPv6(address) ? 'ipv6' : 'ipv4';
    if (prefix === undefined) list.addAddress(address, family);
    else list.addSubnet(address, Number(prefix), family);
  }
  return list;
}

function plainName(host: string): string {
  return (canonicalHost(host) ?? host.toLowerCase()).replace(/\.$/, '');
}

/** The one spelling of an IP address: without a zone, and as IPv4 if it stands for an IPv4 address. */
function plainAddress(address: string): string {
  if (!isIPv6(address)) return address;
  const { hostname } = new URL(`http://[${address.replace(/%.*/, '')}]`);
  const halves = EMBEDDED_V4.exec(hostname)?.slice(1);
  if (halves === undefined) return hostname.slice(1, -1);
  return halves.flatMap((half) => [Number.parseInt(half, 16) >> 8, Number.parseInt(half, 16) & 0xff]).join('.');
}
