/**
 * Reads the claims that a provider gives only at its UserInfo endpoint (OpenID Connect Core 5.3). A client then sends
 * "ID_TOKEN~ACCESS_TOKEN" as its token, so that any node can ask.
 */
import { createHash } from 'node:crypto';
import type { JWTPayload } from 'jose';
import { errorMessage } from '../../../errors.js';
import { ApiError } from '../../api/problem.js';
import { readJson, StatusError } from './discovery.js';
import { TokenRefusal } from './token.js';

const TIMEOUT_MS = 5_000;
/** How long a failure answers further requests with the same token. */
const FAILURE_REUSE_MS = 1_000;
const ANSWERS_MAX = 1_000;

/** Whether an access token was issued with an ID token. Another one could list the groups of another client. */
export function belongsTo(access_token: string, { at_hash }: JWTPayload, algorithm: string): boolean {
  const bits = /S(256|384)$/.exec(algorithm)?.[1] ?? '512';
  const hash = createHash(`sha${bits}`).update(access_token).digest();
  return at_hash === hash.subarray(0, hash.length / 2).toString('base64url');
}

/** Asks once for each access token, so an answer counts for as long as the claims of its ID token. */
export class UserInfo {
  readonly #answers = new Map<string, Promise<JWTPayload>>();

  /** Rejects with TokenRefusal, or with ApiError `unavailable`. */
  claimsOf(endpoint: string, access_token: string, subject: string): Promise<JWTPayload> {
    const known = this.#answers.get(access_token);
    if (known !== undefined) return known;
    const [oldest = ''] = this.#answers.keys();
    if (this.#answers.size >= ANSWERS_MAX) this.#answers.delete(oldest);
    const answer = ask(endpoint, access_token, subject);
    this.#answers.set(access_token, answer);
    answer.catch(() => setTimeout(() => this.#answers.delete(access_token), FAILURE_REUSE_MS).unref());
    return answer;
  }
}

async function ask(endpoint: string, access_token: string, subject: string): Promise<JWTPayload> {
  const headers = { authorization: `Bearer ${access_token}` };
  const claims = await readJson(endpoint, AbortSignal.timeout(TIMEOUT_MS), headers).catch((error: Error) => {
    const reason = `cannot read the groups from the provider: ${errorMessage(error)}`;
    const is_refused = error.cause instanceof StatusError && [401, 403].includes(error.cause.status);
    throw is_refused ? new TokenRefusal('user_info', reason) : new ApiError('unavailable', reason);
  });
  if (claims['sub'] !== subject) throw new TokenRefusal('subject', "the provider's UserInfo names another person");
  return claims;
}
