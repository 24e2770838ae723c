/** The API key or ID token of this browser tab, and what it may do. The server enforces the rights; the console only hides actions. */

import { includesRight, type Right } from '../common/queue_api/rights.js';
import type { KeptRenewal, KeptTokens } from '../common/queue_api/sign_in.js';
import type { Grant, Identity, Queue } from './api_types.js';
import { noteClusterTime } from './change_stamp.js';
import { RenewalCounts } from './renewal_counts.js';
import { SharedState } from './shared_state.js';

const STORAGE_NAME = 'phxqueue.api_key';
const RENEWAL_STORAGE_NAME = 'phxqueue.renewal';

const renewal_counts = new RenewalCounts(localStorage);

/** `signed_out` has the reason if the server has refused the key or the sign-in. */
export type Session =
  | { readonly state: 'unknown' | 'signing_in' }
  | { readonly state: 'signed_out'; readonly reason?: string; readonly lacks_role?: boolean }
  | ({ readonly state: 'signed_in' } & Identity);

/** The page says whether keys are on, which saves a request that the server would refuse and log. */
const needs_key = document.documentElement.dataset['keys'] === 'required';

/** The current session. */
export const session = new SharedState<Session>({ state: needs_key && !storedSecret() ? 'signed_out' : 'unknown' });

/** The secret of the key or the person's ID token, which the browser forgets when the tab closes. */
export function storedSecret(): string | null {
  return sessionStorage.getItem(STORAGE_NAME);
}

/** The stored secret, with what renews it if it is a person's token. */
export function storedTokens(): KeptTokens | null {
  const [token, renewal] = [storedSecret(), sessionStorage.getItem(RENEWAL_STORAGE_NAME)];
  return token === null ? null : { token, ...(renewal !== null && { renewal: JSON.parse(renewal) }) };
}

/** Replaces what `storedTokens` returns. */
export function storeTokens({ token, renewal }: KeptTokens): void {
  sessionStorage.setItem(STORAGE_NAME, token);
  if (renewal === undefined) sessionStorage.removeItem(RENEWAL_STORAGE_NAME);
  else sessionStorage.setItem(RENEWAL_STORAGE_NAME, JSON.stringify(renewal));
  if (renewal !== undefined && renewal.count > 0 && !isOutdated(renewal)) {
    renewal_counts.set(renewal.began_ms, renewal.count, Date.now());
  }
}

/** Whether a copy of this tab has used the refresh token. */
export function isOutdated(renewal: KeptRenewal): boolean {
  return renewal_counts.get(renewal.began_ms) > renewal.count;
}

/** Starts a session. A key counts as a token without a renewal. Null keeps what is stored. */
export function signIn(identity: Identity, tokens: KeptTokens | null): void {
  if (tokens !== null && identity.keys_enabled) storeTokens(tokens);
  noteClusterTime(Date.parse(identity.time));
  session.set({ state: 'signed_in', ...identity });
}

/** Forgets the key or token, and shows the sign-in form. */
export function signOut(reason?: string, lacks_role = false): void {
  const renewal = storedTokens()?.renewal;
  if (renewal !== undefined && !isOutdated(renewal)) renewal_counts.delete(renewal.began_ms);
  sessionStorage.removeItem(STORAGE_NAME);
  sessionStorage.removeItem(RENEWAL_STORAGE_NAME);
  session.set({ state: 'signed_out', lacks_role, ...(reason !== undefined && { reason }) });
}

/** Whether the node could not check the key, and so allows only the cluster's status. */
export function isStatusOnly(): boolean {
  return session.value.state === 'signed_in' && session.value.status_only === true;
}

/** The grants of the current key. */
export function grants(): readonly Grant[] {
  return session.value.state === 'signed_in' ? session.value.grants : [];
}

/**
 * Whether the key has a right on a queue, on all queues of a pattern, or by default on all queues. Without `group`, the
 * right must cover all groups.
 */
export function may(right: Right, queue = '*', group?: string): boolean {
  const covers = (pattern: string): boolean =>
    pattern.endsWith('*') ? queue.startsWith(pattern.slice(0, -1)) : queue === pattern;
  return grants().some(
    (grant) => includesRight(grant.right, right) && covers(grant.queues) && (grant.group ?? group) === group,
  );
}

/** Whether the key may read the messages of at least one group of a queue. */
export function mayReadSome(queue: string): boolean {
  return grants().some(({ group }) => may('read', queue, group));
}

/** The groups of a queue whose messages the console can show to this key. */
export function readableGroups({ name, groups }: Queue): Queue['groups'] {
  return groups.filter((group) => group.consumes_by === 'lease' && may('read', name, group.name));
}

/** Whether the key has a right on at least one queue. */
export function maySomewhere(right: Right): boolean {
  return grants().some(({ queues }) => may(right, queues));
}
