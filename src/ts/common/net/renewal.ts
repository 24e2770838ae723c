/**
 * Checks that changed certificate files can replace those in use. Open connections would hide a mistake until peers and
 * clients reconnect.
 */
import type { X509Certificate } from 'node:crypto';
import { isIP } from 'node:net';
import { isLoopback } from './address.js';
import { hostsOf } from './pem.js';

/** The hosts that a new certificate drops. `problem` says why the server cannot do without them, or is null. */
export interface DroppedHosts {
  readonly hosts: readonly string[];
  readonly problem: string | null;
}

/**
 * Compares the hosts of a server's old and new certificate. The new one must keep each of `own_hosts` that the old one
 * had. If the old one had none of them, the new one must keep at least one of its hosts, apart from loopback.
 */
export function droppedHosts(old: X509Certificate, fresh: X509Certificate, own_hosts: readonly string[]): DroppedHosts {
  const named = hostsOf(old);
  const isDropped = (host: string): boolean => !isValidFor(fresh, host);
  const own = [...new Set(own_hosts)].filter((host) => isValidFor(old, host));
  const remote = named.filter((host) => !isLoopback(host));
  const possible = remote.length > 0 ? remote : named;
  const needed = own.length > 0 ? own.filter(isDropped) : possible.every(isDropped) ? possible : [];
  const problem = `is not valid for ${needed.join(', ')}: issue it for the same hosts, or restart the server to change them`;
  return { hosts: named.filter(isDropped), problem: needed.length === 0 ? null : problem };
}

function isValidFor(certificate: X509Certificate, host: string): boolean {
  if (isIP(host) !== 0) return certificate.checkIP(host) !== undefined;
  if (!host.startsWith('*.')) return certificate.checkHost(host) !== undefined;
  // Which names under a wildcard are in use is unknown, so any of them counts.
  return hostsOf(certificate).some((name) => name.endsWith(host.slice(1)));
}

/**
 * Says why no authority that the certificate depends on is valid now, or returns null. A file may keep an expired
 * authority beside its successor.
 */
export function authorityProblem(
  chain: readonly X509Certificate[],
  authorities: readonly X509Certificate[],
): string | null {
  const known = [...authorities, ...chain.slice(1)];
  for (const certificate of chain) {
    const issuers = known.filter(({ publicKey }) => certificate.verify(publicKey));
    const problem = validityProblem(issuers);
    if (problem !== null) return problem;
    if (issuers.some((issuer) => authorities.includes(issuer))) break;
  }
  return validityProblem(authorities);
}

/** Returns null if there are no candidates, or one of them is valid. */
function validityProblem(candidates: readonly X509Certificate[]): string | null {
  const problems = candidates.map(({ subject, validFrom, validTo }) => {
    const name = `the certificate authority "${subject.replaceAll('\n', ', ')}"`;
    if (Date.parse(validTo) < Date.now()) return `${name} expired on ${validTo}`;
    return Date.parse(validFrom) > Date.now() ? `${name} is not valid before ${validFrom}` : null;
  });
  return problems.includes(null) ? null : (problems[0] ?? null);
}
