/** Verifies AWS Signature Version 4 in the Authorization header. */
import { createHash, createHmac, timingSafeEqual } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import { type ErrorName, SqsError } from './errors.js';

/** How far the date of a request may be from this node's clock. */
export const CLOCK_SKEW_MS_MAX = 15 * 60_000;

const ALGORITHM = 'AWS4-HMAC-SHA256';
const AUTHORIZATION =
  /^AWS4-HMAC-SHA256 +Credential=([^/\s]+)\/(\d{8}\/[^/\s]+\/[^/\s]+\/aws4_request), *SignedHeaders=([^,\s]+), *Signature=([0-9a-f]{64})$/;
const REGION = /Credential=[^/]*\/\d{8}\/([\w-]{1,40})\//;
const DEFAULT_REGION = 'us-east-1';
const DATE = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z$/;
/** Without these, a signed request could be repeated against another server or as another operation. */
const SIGNED_HEADERS = ['host', 'x-amz-target'];

/** The parts of a request that a signature covers, besides the body. */
export type SignedRequest = Pick<IncomingMessage, 'method' | 'url' | 'headersDistinct'>;

/** The signature of a request. */
export interface Signature {
  /** The access key id, which is the id of an API key. */
  readonly key_id: string;
  /** Throws SqsError unless the key with this digest (see `digestOf`) has signed the request with this body. */
  verify(digest: Uint8Array, body: Uint8Array): void;
}

/** Returns the region for which a request is signed. It appears only in ARNs. */
export function regionOf({ headers }: IncomingMessage): string {
  return REGION.exec(headers.authorization ?? '')?.[1] ?? DEFAULT_REGION;
}

/** Reads the signature of a request, and checks everything that needs neither key nor body. Throws SqsError. */
export function readSignature(request: SignedRequest, now_ms: number): Signature {
  const headerOf = (name: string): string =>
    (request.headersDistinct[name] ?? []).map((value) => value.trim().replace(/\s+/g, ' ')).join();
  const authorization = headerOf('authorization');
  if (authorization === '') {
    throw refusal(
      'MissingAuthenticationToken',
      'this cluster needs an API key: sign the request with its id and secret',
    );
  }
  const [, key_id, scope = '', header_list = '', given = ''] = AUTHORIZATION.exec(authorization) ?? [];
  if (key_id === undefined) throw refusal('IncompleteSignature', `the Authorization header must use ${ALGORITHM}`);
  const names = header_list.split(';');
  if (!SIGNED_HEADERS.every((name) => names.includes(name))) {
    throw refusal('IncompleteSignature', `the signature must cover the headers ${SIGNED_HEADERS.join(' and ')}`);
  }
  const date = headerOf('x-amz-date');
  const date_ms = DATE.test(date) ? Date.parse(date.replace(DATE, '$1-$2-$3T$4:$5:$6Z')) : Number.NaN;
  if (Number.isNaN(date_ms)) throw refusal('IncompleteSignature', 'X-Amz-Date must have the form 20300131T120000Z');
  if (Math.abs(date_ms - now_ms) > CLOCK_SKEW_MS_MAX) {
    throw refusal('SignatureDoesNotMatch', "Signature expired: X-Amz-Date is over 15 minutes from the server's clock");
  }
  const steps = scope.split('/');
  if (steps[0] !== date.slice(0, 8) || steps[2] !== 'sqs') {
    throw refusal(
      'SignatureDoesNotMatch',
      'the credential must be scoped to the day of X-Amz-Date and the service sqs',
    );
  }
  function verify(digest: Uint8Array, body: Uint8Array): void {
    const headers = names.map((name) => `${name}:${headerOf(name)}\n`).join('');
    // No SDK sends a query or an escaped path with this protocol, so both are taken as they are.
    const [path, ...query] = (request.url ?? '/').split('?');
    const canonical = [request.method, path, query.join('?'), headers, header_list, sha256(body)].join('\n');
    // Node.js decodes headers as Latin-1, so this restores their bytes.
    const text = [ALGORITHM, date, scope, sha256(Buffer.from(canonical, 'latin1'))].join('\n');
    const expected = [...steps, text].reduce((key, step) => createHmac('sha256', key).update(step).digest(), digest);
    if (timingSafeEqual(expected, Buffer.from(given, 'hex'))) return;
    const remedy = 'check the secret access key, and that no proxy changes the Host header';
    throw refusal('SignatureDoesNotMatch', `the signature does not match the request: ${remedy}`);
  }
  return { key_id, verify };
}

function refusal(name: ErrorName, detail: string): SqsError {
  return new SqsError(name, detail, 'unauthorized');
}

function sha256(bytes: Uint8Array): string {
  return createHash('sha256').update(bytes).digest('hex');
}
