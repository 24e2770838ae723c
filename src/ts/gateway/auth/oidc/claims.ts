/** The rules for the claims of an ID token, from OpenID Connect Core 1.0, sections 2 and 3.1.3.7. */
import type { JWTPayload, ProtectedHeaderParameters } from 'jose';
import type { OidcSettings } from './settings.js';
import { type IdToken, quoted, TokenRefusal, tokenExpired } from './token.js';

/** How far the provider's clock may be ahead. An expiry gets no such allowance. */
const CLOCK_SKEW_MS = 30_000;
/** The end of the year 9999, which is the last instant that a reply can express. */
const EXPIRY_MS_MAX = 253_402_300_799_999;
const ID_TOKEN_TYPE = /^(?:application\/)?(?:id_token\+)?jwt$/i;

/** Reads a token whose issuer and signature have been checked. Throws TokenRefusal. */
export function readClaims(
  header: ProtectedHeaderParameters,
  claims: JWTPayload,
  settings: OidcSettings,
  now_ms: number,
): IdToken {
  if (hasOtherPurpose(header, claims)) {
    throw new TokenRefusal('type', 'the token is not an ID token, but an access token or one with another purpose');
  }
  checkAudience(claims, settings.client_id);
  const { sub, exp, iat, nbf = iat } = claims;
  if (typeof sub !== 'string' || sub === '' || !isTime(exp) || !isTime(iat) || !isTime(nbf)) {
    throw new TokenRefusal('claims', 'the token lacks a valid "sub", "exp" or "iat", or has an invalid "nbf"');
  }
  const expires_at_ms = Math.min(Math.floor(exp * 1000), EXPIRY_MS_MAX);
  if (now_ms >= expires_at_ms) throw tokenExpired();
  if (Math.max(iat, nbf) * 1000 > now_ms + CLOCK_SKEW_MS) {
    throw new TokenRefusal('early', 'the token is not valid yet: check the clocks of the provider and the cluster');
  }
  return { ...readAccount(claims, settings), expires_at_ms };
}

/** Reads the person and their groups from an ID token or from UserInfo. */
export function readAccount(claims: JWTPayload, { groups_claim }: OidcSettings): Pick<IdToken, 'person' | 'groups'> {
  const email = verifiedEmail(claims);
  return {
    person: { subject: String(claims.sub), ...(email !== undefined && { email }) },
    groups: groupsIn(claims, groups_claim),
  };
}

/** A person may have typed in any other address. Amazon Cognito sends the mark as a text, and Entra ID has its own. */
function verifiedEmail({ email, email_verified, xms_edov }: JWTPayload): string | undefined {
  const mark = email_verified ?? xms_edov;
  return (mark === true || mark === 'true') && typeof email === 'string' && email !== '' ? email : undefined;
}

function groupsIn(claims: JWTPayload, name: string): IdToken['groups'] {
  if (!Object.hasOwn(claims, name))
    return Object.hasOwn(Object(claims['_claim_names']), name) ? 'elsewhere' : 'missing';
  if (name === 'email' && verifiedEmail(claims) === undefined) return 'unverified';
  // Some providers send a single group as a text.
  return [claims[name]].flat().filter((group) => typeof group === 'string');
}

/** A provider signs all its tokens with the same keys, and no standard marks an ID token. The others have these marks. */
function hasOtherPurpose({ typ = 'JWT' }: ProtectedHeaderParameters, claims: JWTPayload): boolean {
  // RFC 9068 gives an access token the type "at+jwt". A logout token has `events`.
  if (typeof typ !== 'string' || !ID_TOKEN_TYPE.test(typ) || 'events' in claims) return true;
  // Keycloak and Amazon Cognito name the purpose in a claim.
  if ((claims['typ'] ?? 'ID') !== 'ID' || (claims['token_use'] ?? 'id') !== 'id') return true;
  // Only an ID token has the hash of an access token.
  return ('scope' in claims || 'scp' in claims) && !('at_hash' in claims);
}

/** Throws TokenRefusal unless a token was issued to this client. */
export function checkAudience({ aud, azp }: JWTPayload, client_id: string): void {
  const audiences = [aud].flat();
  const ours = `--oidc-client-id is ${quoted(client_id)}`;
  if (!audiences.includes(client_id)) {
    throw new TokenRefusal('audience', `the token has the wrong audience: it names ${quoted(aud)}, but ${ours}`);
  }
  if (azp === undefined && audiences.length > 1) {
    throw new TokenRefusal('parties', 'the token has several audiences, and no "azp" that names its client');
  }
  if (azp !== undefined && azp !== client_id) {
    throw new TokenRefusal('party', `the token was issued to another client: its "azp" is ${quoted(azp)}, but ${ours}`);
  }
}

function isTime(value: unknown): value is number {
  return Number.isFinite(value);
}
