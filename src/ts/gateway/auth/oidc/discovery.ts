/** Reads a provider's metadata and signing keys, as OpenID Connect Discovery 1.0 describes. */
import { createLocalJWKSet, type JSONWebKeySet, type JWTVerifyGetKey } from 'jose';
import { errorMessage } from '../../../errors.js';
import { isProtectedUrl } from './settings.js';

const DOCUMENT_BYTES_MAX = 1024 * 1024;

/** The discovery document. Only the named fields and the endpoints have been checked. */
export interface ProviderMetadata {
  readonly issuer: string;
  readonly jwks_uri: string;
  readonly [name: string]: unknown;
}

/** What a provider publishes. */
export interface Published {
  readonly metadata: ProviderMetadata;
  /** Finds the signing key for the header of a token. */
  readonly findKey: JWTVerifyGetKey;
}

/** Makes two requests. Rejects with an error whose message tells an operator what is wrong. */
export async function discover(issuer: string, signal: AbortSignal): Promise<Published> {
  const document = await readJson(`${issuer.replace(/\/$/, '')}/.well-known/openid-configuration`, signal);
  if (document['issuer'] !== issuer) {
    const named = JSON.stringify(String(document['issuer']).slice(0, 200));
    throw new Error(`it calls itself ${named}, and --oidc-issuer must be exactly that`);
  }
  const endpoints = Object.keys(document).filter((name) => name.endsWith('_endpoint') && document[name]);
  for (const name of ['jwks_uri', ...endpoints]) {
    const url = String(document[name]);
    const is_allowed = isProtectedUrl(url) && [new URL(issuer).protocol, 'https:'].includes(new URL(url).protocol);
    if (!is_allowed) throw new Error(`its ${name} is not an https URL`);
  }
  const metadata = { ...document, issuer, jwks_uri: String(document['jwks_uri']) };
  const key_set: unknown = await readJson(metadata.jwks_uri, signal);
  // `jose` checks the form of the set.
  return { metadata, findKey: createLocalJWKSet(key_set as JSONWebKeySet) };
}

/** A reply whose status is not 200. */
export class StatusError extends Error {
  readonly status: number;

  constructor(status: number) {
    super(`status ${status}`);
    this.status = status;
  }
}

/** Reads a document of the provider. Rejects with an error that names the URL, and whose cause may be a StatusError. */
export async function readJson(
  url: string,
  signal: AbortSignal,
  headers: Record<string, string> = {},
): Promise<Record<string, unknown>> {
  try {
    // A redirect could lead to plain HTTP.
    const response = await fetch(url, {
      signal,
      redirect: 'manual',
      headers: { ...headers, accept: 'application/json' },
    });
    const chunks: Uint8Array[] = [];
    let bytes = 0;
    for await (const chunk of response.body ?? []) {
      bytes += chunk.length;
      if (bytes > DOCUMENT_BYTES_MAX) throw new Error('the reply is larger than 1 MiB');
      chunks.push(chunk);
    }
    if (response.status !== 200) throw new StatusError(response.status);
    return Object(JSON.parse(Buffer.concat(chunks).toString()));
  } catch (error) {
    // The message of `fetch` itself is only "fetch failed".
    const cause = error instanceof Error ? (error.cause ?? error) : error;
    const reason = cause instanceof SyntaxError ? 'the reply is not JSON' : errorMessage(cause);
    throw new Error(`${url}: ${reason}`, cause instanceof StatusError ? { cause } : {});
  }
}
