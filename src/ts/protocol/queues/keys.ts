/** The secrets, rights and limits of API keys (docs/operations/security.md). Stores and gateways share them. */
import { createHash, randomBytes } from 'node:crypto';
import { includesRight, RIGHTS, type Right } from '../../common/queue_api/rights.js';
import type { Grant, KeyEntry } from '../messages.js';
import { checkArgument, checkInteger } from './errors.js';
import { isValidName } from './settings.js';

export { RIGHTS, type Right };

/** A grant as the HTTP API shows it. Without `group`, it covers all groups. */
export interface GrantTerms extends Grant {
  readonly group?: string;
}

/** Asks `allows` whether a grant covers at least one group. No group can have this name. */
export const SOME_GROUP = '*';

/** The grants of a key that may do everything, including managing keys and the cluster. */
export const ADMIN_GRANTS: readonly Grant[] = [{ right: 'admin', queues: '*' }];

/** Maximum number of keys that are not revoked. */
export const KEYS_MAX = 1_000;
/** Maximum number of grants of a key. */
export const GRANTS_MAX = 32;
/** The longest wait of a WatchKeys request. It bounds how long a deposed master can keep a gateway waiting. */
export const KEY_WATCH_MS_MAX = 500;
/** The range of a key's request rate. */
export const KEY_RATE_PER_S = { min: 0.001, max: 1_000_000 } as const;
/** The form of a secret, for error messages. */
export const SECRET_RULE = 'must have 64 to 256 characters from A-Z, a-z, 0-9 and "-._~+/="';

/** `digestOf` relies on the minimum length. The characters are those that a bearer token may have. */
const SECRET = /^[A-Za-z0-9._~+/=-]{64,256}$/;
const KEY_ID = /^[0-9a-f]{20}$/;
const DIGEST_BYTES = 32;
/** The end of the year 9999, which is the last instant that RFC 3339 can express. */
const INSTANT_MS_MAX = 253_402_300_799_999;

/** Returns a new secret with 256 random bits. Its prefix lets secret scanners recognize it. */
export function newSecret(): string {
  return `phx_${randomBytes(32).toString('hex')}`;
}

/** Whether a text has the form of a secret. */
export function isSecret(text: string): boolean {
  return SECRET.test(text);
}

/**
 * Returns the value that the catalog keeps instead of a secret. It also verifies AWS Signature Version 4, whose first
 * step is an HMAC with the key "AWS4" + secret: HMAC-SHA-256 replaces a key of more than 64 bytes by its SHA-256.
 */
export function digestOf(secret: string): Buffer {
  return createHash('sha256').update(`AWS4${secret}`).digest();
}

/** Returns the public id of the key with this digest. */
export function keyIdOf(digest: Uint8Array): string {
  return createHash('sha256').update(digest).digest('hex').slice(0, 20);
}

/** Whether a key is accepted at this time, and if not, why. */
export function stateOfKey(key: KeyEntry, now_ms: number): 'active' | 'expired' | 'revoked' {
  if (key.revoked_at_ms !== 0) return 'revoked';
  return key.expires_at_ms !== 0 && now_ms >= key.expires_at_ms ? 'expired' : 'active';
}

/**
 * Converts a grant to the form that the catalog keeps. A grant of `read`, and one that names a group, get the pattern
 * "QUEUES/GROUP".
 */
export function storedGrant({ right, queues, group }: GrantTerms): Grant {
  return { right, queues: right === 'read' || group !== undefined ? `${queues}/${group ?? ''}` : queues };
}

/** The inverse of `storedGrant`. */
export function grantTerms({ right, queues }: Grant): GrantTerms {
  const slash = queues.indexOf('/');
  if (slash === -1) return { right, queues };
  const group = queues.slice(slash + 1);
  return { right, queues: queues.slice(0, slash), ...(group !== '' && { group }) };
}

/**
 * Whether stored grants give a right on a queue or, if `queue` is undefined, on all queues. `any` stands for any right.
 * Without `group`, every other right must cover all groups.
 */
export function allows(grants: readonly Grant[], right: Right | 'any', queue?: string, group?: string): boolean {
  return grants.some((grant) => {
    if (right !== 'any' && !includesRight(grant.right, right)) return false;
    const { queues: pattern, group: only } = grantTerms(grant);
    if (only !== undefined && right !== 'any' && group !== only && group !== SOME_GROUP) return false;
    if (queue === undefined) return pattern === '*';
    return pattern.endsWith('*') ? queue.startsWith(pattern.slice(0, -1)) : queue === pattern;
  });
}

/** Throws `invalid_argument` unless a grant is valid. */
export function checkGrant({ right, queues, group }: GrantTerms, path = 'grant'): void {
  checkArgument(RIGHTS.includes(right as Right), `a right must be one of ${RIGHTS.join(', ')}`);
  checkArgument(
    queues === '*' || isValidName(queues.replace(/\*$/, '')),
    'the queues of a grant must be a name, a prefix followed by "*", or "*" alone',
    `${path}.queues`,
  );
  if (group === undefined) return;
  checkArgument(
    right === 'read' || right === 'receive',
    'only a grant of read or receive may name a group',
    `${path}.group`,
  );
  checkArgument(isValidName(group), 'the group of a grant must be the name of one group', `${path}.group`);
}

/** Throws `invalid_argument` unless the fields that the creator of a key chooses are valid. */
export function checkNewKey({ name, digest, grants, expires_at_ms, rate_per_s }: KeyEntry): void {
  const rule = 'must have 1 to 63 characters from A-Z, a-z, 0-9, ".", "_" and "-", and must not begin with a dot';
  // A name is too short to be a secret that was pasted in the wrong place.
  checkArgument(isValidName(name) && name.length < 64, `the name of a key ${rule}`, 'name');
  checkArgument(!KEY_ID.test(name), 'the name of a key must not look like an id', 'name');
  checkArgument(digest.length === DIGEST_BYTES, `the digest of a key must have ${DIGEST_BYTES} bytes`);
  checkInteger('the number of grants', grants.length, 1, GRANTS_MAX);
  for (const grant of grants) {
    const terms = grantTerms(grant);
    checkGrant(terms);
    checkArgument(storedGrant(terms).queues === grant.queues, 'a grant is not in its stored form', 'grants');
  }
  const is_instant = Number.isInteger(expires_at_ms) && expires_at_ms >= 0 && expires_at_ms <= INSTANT_MS_MAX;
  checkArgument(is_instant, 'the expiry of a key must be a time from 1970 to 9999', 'expires_at');
  const { min, max } = KEY_RATE_PER_S;
  checkArgument(
    rate_per_s === 0 || (rate_per_s >= min && rate_per_s <= max),
    `rate_per_s must be 0 (unlimited) or from ${min} to ${max}, but is ${rate_per_s}`,
    'rate_per_s',
  );
}
