/** Calls the HTTP API. Paths are relative to the page, so the console also works behind a proxy that adds a prefix. */
import type { Tokens } from '../common/queue_api/sign_in.js';
import { ChangeStamp } from './change_stamp.js';
import { sentence } from './format.js';
import { renewIfNeeded } from './renewal.js';
import { session, signOut, storedSecret } from './session.js';

const READ_TIMEOUT_MS = 20_000;
/** Redriving all dead letters can take many steps on the server. */
const WRITE_TIMEOUT_MS = 120_000;

/** The fields of a problem document that the console reads. */
export interface Problem {
  readonly code: string;
  readonly detail: string;
  readonly outcome_unknown: boolean;
  readonly field?: string;
  readonly minimum?: number;
  readonly maximum?: number;
}

/** A failed request, with a message for the user. */
export class RequestError extends Error {
  readonly code: string;
  readonly problem: Problem;

  constructor(problem: Problem) {
    const { code, detail, outcome_unknown } = problem;
    super(
      sentence(detail) + (outcome_unknown ? ' The request may have taken effect: check before you repeat it.' : ''),
    );
    this.code = code;
    this.problem = problem;
  }
}

/** Parameters of a URL. Those that are undefined or empty are left out. */
export type Query = Readonly<Record<string, string | number | boolean | undefined>>;

/** Appends parameters to a path. */
export function withQuery(path: string, query: Query = {}): string {
  const entries = Object.entries(query).filter(([, value]) => value !== undefined && value !== '');
  const text = new URLSearchParams(entries.map(([name, value]) => [name, String(value)])).toString();
  return text === '' ? path : `${path}?${text}`;
}

/** The path of a queue or of something in it. The API and the console's views use the same paths. */
export function queuePath(queue: string, ...parts: readonly string[]): string {
  return ['queues', queue, ...parts].map(encodeURIComponent).join('/');
}

interface RequestOptions {
  readonly secret?: string | null;
  /** The first segment of the path. */
  readonly base?: 'v1' | 'sign-in';
  /** Cancels the request, which then rejects like one without a reply. */
  readonly signal?: AbortSignal | undefined;
  readonly may_repeat?: boolean;
  /** A dry run changes nothing, but may take as long as a change. */
  readonly is_dry_run?: boolean;
  readonly headers?: Readonly<Record<string, string>>;
  /** Is told the status of a successful reply. */
  readonly onStatus?: (status: number) => void;
}

/** Whether a GET of a path finds something. */
export async function exists(path: string): Promise<boolean> {
  try {
    await request('GET', path);
    return true;
  } catch (error) {
    if (error instanceof RequestError && error.code.endsWith('not_found')) return false;
    throw error;
  }
}

/** Creates a queue, and resolves to false if there already is one with this name. The server leaves that one as it is. */
export async function createQueue(name: string, settings: object): Promise<boolean> {
  let is_new = false;
  const onStatus = (status: number): void => {
    is_new = status === 201;
  };
  await request('PUT', queuePath(name), settings, { onStatus }).catch((error: unknown) => {
    if (!(error instanceof RequestError && error.code === 'queue_exists')) throw error;
  });
  return is_new;
}

/** Sends a request to a path below `/v1/`. Rejects with RequestError. A refused key or renewal ends the session. */
export async function request<Reply>(
  method: 'GET' | 'PUT' | 'POST' | 'PATCH' | 'DELETE',
  path: string,
  body?: object,
  options: RequestOptions = {},
): Promise<Reply> {
  const uses_session = options.secret === undefined && options.base !== 'sign-in';
  if (uses_session) await renew();
  const { secret = storedSecret(), base = 'v1', signal, may_repeat = true, is_dry_run = false } = options;
  const is_write = method !== 'GET' && base === 'v1' && !is_dry_run;
  const stamp = is_write ? new ChangeStamp(WRITE_TIMEOUT_MS) : null;
  const timeout = AbortSignal.timeout(is_write || is_dry_run ? WRITE_TIMEOUT_MS : READ_TIMEOUT_MS);
  let response: Response;
  let text: string;
  try {
    response = await fetch(`${base}/${path}`, {
      method,
      headers: {
        ...options.headers,
        ...(secret !== null && { authorization: `Bearer ${secret}` }),
        ...(stamp !== null && { 'phxqueue-change': stamp.header }),
        ...(body !== undefined && { 'content-type': 'application/json' }),
      },
      body: body === undefined ? null : JSON.stringify(body),
      cache: 'no-store',
      signal: signal === undefined ? timeout : AbortSignal.any([signal, timeout]),
    });
    text = await response.text();
  } catch {
    throw new RequestError({ code: 'no_reply', detail: `${location.host} does not answer`, outcome_unknown: is_write });
  }
  const had_wrong_time = stamp?.correctClock(response.headers) ?? false;
  if (response.ok) {
    options.onStatus?.(response.status);
    return JSON.parse(text || 'null');
  }
  // A proxy's error page is no problem document.
  const problem: Problem = response.headers.get('content-type')?.includes('problem+json')
    ? JSON.parse(text)
    : { code: 'no_reply', detail: `the server answered with status ${response.status}`, outcome_unknown: is_write };
  // The server refuses a stamp with a wrong time before it changes anything.
  if (had_wrong_time && may_repeat && problem.code === 'unavailable' && !problem.outcome_unknown) {
    return request(method, path, body, { ...options, may_repeat: false });
  }
  const error = new RequestError({ ...problem, outcome_unknown: is_write && problem.outcome_unknown });
  if (response.status === 401 && uses_session && secret !== null && may_repeat) {
    await renew(secret);
    // An expiry may have interrupted a change half-way, so only a read is repeated.
    const is_renewed = ![secret, null].includes(storedSecret());
    if (is_renewed && !is_write) return request(method, path, body, { ...options, may_repeat: false });
    if (is_renewed)
      throw new RequestError({
        ...problem,
        detail: 'your sign-in had expired, and has been renewed',
        outcome_unknown: true,
      });
  }
  if (response.status === 401 && base === 'v1' && secret === storedSecret() && session.value.state !== 'signed_out')
    signOut(secret === null ? undefined : error.message);
  throw error;
}

/** An outage of the provider fails the request, but leaves the session for a later one. */
async function renew(refused?: string): Promise<void> {
  const ask = (secret: string, refresh_token: string): Promise<Tokens> =>
    request('POST', 'renew', { refresh_token }, { base: 'sign-in', secret });
  const secret = storedSecret();
  await renewIfNeeded(ask, refused).catch((error: RequestError) => {
    if (error.code === 'unauthorized' && secret === storedSecret())
      signOut(`Your sign-in has expired. ${error.message}`);
    throw error;
  });
}
