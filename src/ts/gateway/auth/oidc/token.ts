/** What the rest of the gateway knows about ID tokens. It imports no library. */
import type { Person } from '../../api/operation.js';
import { ApiError } from '../../api/problem.js';

/**
 * Three parts in base64url, of which the first is a JSON object. An unsigned token has an empty third part.
 * An access token may follow (user_info.ts).
 */
const JWT = /^e[wy][\w-]+\.[\w-]+\.[\w-]*(?:~[!-~]+)?$/;

/** The facts in an ID token that has passed every check. */
export interface IdToken {
  readonly person: Person;
  readonly expires_at_ms: number;
  readonly groups: readonly string[] | NoGroups;
}

/**
 * Why a token lists no groups: it lacks the claim, it only says where to fetch the claim (OpenID Connect Core 5.6.2), or
 * the claim is an e-mail address that the provider has not verified.
 */
export type NoGroups = 'missing' | 'elsewhere' | 'unverified';

/** The refusal of a token or of its person. Its message says why, and never holds the token. */
export class TokenRefusal extends ApiError {
  /** One of a few fixed words. The audit log throttles each by itself, so that one reason does not hide another. */
  readonly kind: string;

  constructor(kind: string, message: string, code: 'unauthorized' | 'forbidden' = 'unauthorized') {
    super(code, message);
    this.kind = kind;
  }
}

/** Whether a text has the form of a JSON Web Token. */
export function isJwt(text: string): boolean {
  return JWT.test(text);
}

/** Makes the refusal of a token whose time is over. */
export function tokenExpired(): TokenRefusal {
  return new TokenRefusal('expired', 'the token has expired: sign in again');
}

/** Quotes a value from a token for a message: short, and without characters that could forge a log line. */
export function quoted(value: unknown): string {
  const text = (JSON.stringify(value) ?? 'nothing').replace(/[^ -~]/g, '?');
  return text.length > 200 ? `${text.slice(0, 200)}...` : text;
}
