/**
 * A refresh token for `offline_access` outlasts the person's session at the provider, so the nodes give it an end. They
 * remember nothing: the end travels with the token, signed with the client's secret, without which the token is useless.
 */
import { createHmac, timingSafeEqual } from 'node:crypto';
import { TokenRefusal } from '../auth/oidc/token.js';

/** How long a sign-in with an offline token is renewed. */
export const OFFLINE_HOURS_MAX = 12;

const SIGNED = /^(\d{1,15})~([\w-]{43})~(.+)$/;

/** The provider's refresh token. Only an offline one has an end. */
export interface RefreshToken {
  readonly token: string;
  readonly ends_at_ms?: number | undefined;
}

/** Returns the text that a client keeps. */
export function encodeRefreshToken({ token, ends_at_ms }: RefreshToken, secret = ''): string {
  return ends_at_ms === undefined ? token : `${ends_at_ms}~${signatureOf(token, ends_at_ms, secret)}~${token}`;
}

/** Reads the text of a client. An end with a wrong signature counts as none. */
export function decodeRefreshToken(text: string, secret = ''): RefreshToken {
  const [, end, signature = '', token] = SIGNED.exec(text) ?? [];
  if (token === undefined) return { token: text };
  const is_signed = timingSafeEqual(Buffer.from(signature), Buffer.from(signatureOf(token, Number(end), secret)));
  return { token, ends_at_ms: is_signed ? Number(end) : undefined };
}

/** Throws TokenRefusal unless the token has an end, and has not reached it. */
export function checkOfflineEnd({ ends_at_ms = 0 }: RefreshToken, now_ms: number): void {
  if (now_ms < ends_at_ms) return;
  const rule = `a sign-in with offline_access ends after ${OFFLINE_HOURS_MAX} hours, or when the client's secret changes`;
  throw new TokenRefusal('offline', `${rule}: sign in again`);
}

function signatureOf(token: string, ends_at_ms: number, secret: string): string {
  return createHmac('sha256', secret).update(`offline~${ends_at_ms}~${token}`).digest('base64url');
}
