/**
 * The rules for changing API keys. Each function returns the entry to store, or null if nothing changes, and throws
 * QueueError if the change is not allowed.
 */
import { isDeepStrictEqual } from 'node:util';
import type { KeyEntry, RevokeKeyRequest } from '../../../../protocol/messages.js';
import { checkArgument, QueueError } from '../../../../protocol/queues/errors.js';
import { allows, checkNewKey, KEYS_MAX, keyIdOf, stateOfKey } from '../../../../protocol/queues/keys.js';
import type { KeyTable } from '../state/key_table.js';

/** Turns keys on with an admin key, unless they are on already. */
export function createFirstKey(keys: KeyTable, key: KeyEntry, now_ms: number): KeyEntry | null {
  const entry = newEntry({ ...key, created_by: '' }, now_ms);
  checkArgument(isValidAdmin(entry, now_ms), 'the first key needs the admin right on all queues');
  return keys.is_enabled ? null : entry;
}

/** Creates a key, unless the same one exists. A key without a creator is an operator's recovery, which has no limit. */
export function createKey(keys: KeyTable, key: KeyEntry, now_ms: number): KeyEntry | null {
  const entry = newEntry(key, now_ms);
  if (!keys.is_enabled) {
    throw new QueueError('keys_disabled', 'keys are off in this cluster: start a node with --require-keys first');
  }
  if (entry.created_by !== '') checkCaller(keys, entry.created_by, now_ms);
  const existing = keys.get(entry.id);
  if (existing !== undefined) {
    if (existing.revoked_at_ms === 0 && isDeepStrictEqual(termsOf(existing), termsOf(entry))) return null;
    throw new QueueError('key_exists', `this secret has been used for key ${existing.id}: use a new one`);
  }
  checkArgument(stateOfKey(entry, now_ms) === 'active', 'the expiry of a new key must be in the future', 'expires_at');
  const unrevoked = keys.entries().filter(({ revoked_at_ms }) => revoked_at_ms === 0);
  const namesake = unrevoked.find(({ name }) => name === entry.name);
  if (namesake !== undefined) {
    throw new QueueError(
      'key_exists',
      `key ${namesake.id} has the name "${entry.name}": revoke it, or use another name`,
      false,
      'name',
    );
  }
  if (unrevoked.length >= KEYS_MAX && entry.created_by !== '') {
    throw new QueueError('too_many_keys', `a cluster may have at most ${KEYS_MAX} keys: revoke unused or expired ones`);
  }
  return entry;
}

/** Revokes a key, and forgets its digest. */
export function revokeKey(keys: KeyTable, request: Omit<RevokeKeyRequest, 'change'>, now_ms: number): KeyEntry | null {
  const key = keys.get(request.id);
  if (key === undefined) throw new QueueError('key_not_found', 'there is no such key');
  // This precedes the check of the caller, so that a key that has revoked itself can repeat the request.
  if (key.revoked_at_ms !== 0) return null;
  checkCaller(keys, request.revoked_by, now_ms);
  const has_successor = keys.entries().some((other) => other !== key && isValidAdmin(other, now_ms));
  if (!has_successor && !request.force) {
    const problem = `"${key.name}" is the last valid key with the admin right on all queues`;
    throw new QueueError('last_admin_key', `${problem}: create another one first, or force the revocation`);
  }
  return { ...key, digest: new Uint8Array(0), revoked_at_ms: now_ms };
}

function newEntry(key: KeyEntry, now_ms: number): KeyEntry {
  checkNewKey(key);
  return { ...key, id: keyIdOf(key.digest), created_at_ms: now_ms, revoked_at_ms: 0 };
}

/** A gateway learns of a revocation a moment late. This check keeps a revoked key from changing keys in that moment. */
function checkCaller(keys: KeyTable, id: string, now_ms: number): void {
  const caller = keys.get(id);
  if (caller !== undefined && isValidAdmin(caller, now_ms)) return;
  throw new QueueError('unauthorized', 'changing keys needs a valid key with the admin right on all queues');
}

function isValidAdmin(key: KeyEntry, now_ms: number): boolean {
  return stateOfKey(key, now_ms) === 'active' && allows(key.grants, 'admin');
}

function termsOf({ name, grants, expires_at_ms, rate_per_s }: KeyEntry): unknown[] {
  return [name, grants, expires_at_ms, rate_per_s];
}
