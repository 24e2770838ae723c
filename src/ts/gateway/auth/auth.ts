/**
 * This folder decides who may use the HTTP API (docs/operations/security.md). This file identifies the caller of each
 * request, checks its rights, and interrupts the request if its key or token stops being valid.
 */
import { timingSafeEqual } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';
import type { Logger } from '../../common/diagnostics/logger.js';
import { TokenBucket } from '../../common/throttling/token_bucket.js';
import { assert, PhxError } from '../../errors.js';
import type { KeyEntry } from '../../protocol/messages.js';
import { digestOf, isSecret, keyIdOf, SOME_GROUP } from '../../protocol/queues/keys.js';
import { pubIdOfName } from '../../protocol/queues/settings.js';
import { contentUseOf } from '../api/content/content_routes.js';
import type { Exchange } from '../api/exchange.js';
import { type Caller, isAdministrative, type OperationCall, type Right, requireRight } from '../api/operation.js';
import { ApiError, problemOf, RateLimitError } from '../api/problem.js';
import type { GatewayContext, Guard, RequestHead, Route } from '../api/route.js';
import { AuditLog } from './audit.js';
import { callerOf, KeyCaller } from './caller.js';
import type { ClusterKeys } from './cluster_keys.js';
import { LastKeys } from './last_keys.js';
import type { Oidc } from './oidc/oidc.js';
import { activeKeys, keyNamesOf, noActiveKey } from './oidc/roles.js';
import { isJwt, TokenRefusal } from './oidc/token.js';
import { foreignPageProblem, proxyProblem } from './origin.js';

const BEARER = /^Bearer +(\S+)$/i;
const UNKNOWN_KEY = 'this cluster does not know the API key';
/**
 * The routes that an operator needs in an outage. A key that was revoked behind a partition learns from them only the
 * state of the nodes, and the names and counts of the queues that it could monitor before.
 */
const STATUS_ROUTES: ReadonlySet<string> = new Set(['whoami', 'getCluster', 'listMembers', 'listStores', 'getMetrics']);
/** The routes that refuse a person, because they give access that would outlast the person's own. */
const KEY_ONLY_ROUTES: ReadonlyMap<string, string> = new Map([
  ['createKey', 'create an API key'],
  ['putPush', 'set a push URL and its secret'],
  // The digests of the keys are in the catalog, and can sign SQS requests.
  ['createBackup', 'take a backup'],
  ['readBackupValues', 'take a backup'],
]);
/** How long a gateway that has just started waits for the current keys before it relies on the remembered ones. */
const FIRST_KEYS_MS = 1_000;

/** The key that a request claims to have. */
export interface Credential {
  readonly id: string;
  /** Checks, in constant time, that the request was made with the secret of this digest. */
  verify(digest: Uint8Array): boolean | Promise<boolean>;
}

/** An action of a protocol that does not use the route table. */
export interface Action {
  readonly right: Right;
  /** Undefined asks for the right on all queues, or for `any` right on some queue. */
  readonly queue: string | undefined;
  /** It is interrupted when the caller's key stops being valid. */
  readonly exchange: Exchange;
  readonly context: GatewayContext;
}

/** Checks the requests of one gateway. */
export class Auth implements Guard {
  readonly keys: ClusterKeys;
  readonly last_keys: LastKeys;
  /** Undefined unless an issuer is set. */
  readonly oidc: Oidc | undefined;
  readonly #audit: AuditLog;
  /** By key id. */
  readonly #buckets = new Map<string, TokenBucket>();
  readonly #running = new Map<Exchange, KeyCaller>();

  constructor(keys: ClusterKeys, logger: Logger, oidc?: Oidc) {
    this.keys = keys;
    this.oidc = oidc;
    this.#audit = new AuditLog(logger, (text) => keys.cache.get(keyIdOf(digestOf(text))) !== undefined);
    this.last_keys = new LastKeys(keys.cache, logger);
    keys.cache.onWatched = () => {
      void this.last_keys.update();
      for (const [exchange, caller] of this.#running) if (this.#refusalOf(caller) !== null) exchange.interrupt();
      for (const id of this.#buckets.keys()) if (keys.cache.get(id)?.revoked_at_ms !== 0) this.#buckets.delete(id);
    };
  }

  async authenticate(context: GatewayContext, route: Route, request: RequestHead, params: object): Promise<KeyCaller> {
    assert(route.access !== 'public', 'the route has an access rule');
    const { right, or, on_queue, lists, by_group } = route.access;
    const caller = new KeyCaller(this.keys, request, route.name, params);
    if (on_queue) caller.queue = String(Reflect.get(params, 'queue'));
    caller.is_monitoring = route.method === 'GET' && ((lists ?? right) === 'monitor' || route.name === 'whoami');
    try {
      const token = this.#tokenOf(caller);
      await (token === undefined
        ? this.#identify(caller, request, bearerCredential)
        : this.#identifyPerson(caller, token));
      const needed = or !== undefined && !caller.may(right, caller.queue) && caller.may(or, caller.queue) ? or : right;
      await authorize(caller, needed, context, by_group === true ? SOME_GROUP : undefined);
      if (lists !== undefined && !caller.hasSomewhere(lists)) requireRight(caller, lists);
      return caller;
    } catch (error) {
      throw this.#recordRefusal(caller, error);
    }
  }

  readmit(caller: Caller): void {
    assert(caller instanceof KeyCaller, 'the caller has been authenticated');
    try {
      caller.checkKey();
      for (const key of caller.keys) this.#takeToken(key);
    } catch (error) {
      throw this.#recordRefusal(caller, error);
    }
  }

  run<Each extends OperationCall, Result>(
    { access, method, name }: Route,
    call: Each,
    operation: (call: Each) => Result | Promise<Result>,
  ): Promise<Result> {
    assert(access !== 'public', 'the route has an access rule');
    const caller = callerOf(call);
    // A caller who may not create a queue or a group can still confirm with PUT that it exists, which changes nothing.
    const may_create =
      access.right === 'any' && access.on_queue && method !== 'GET' && caller.may('admin', caller.queue);
    const is_audited = may_create || isAdministrative(access.right);
    // The routes of members have the new node's address in their body.
    if (is_audited && 'body' in call) caller.subject = Reflect.get(Object(call.body), 'address');
    // An application reads content all day, whereas a person's reads are rare enough to record.
    if (caller.person !== null) caller.content = contentUseOf(name, caller, caller.queue, call);
    return this.#run(caller, call.exchange, is_audited || caller.content !== undefined, () => operation(call));
  }

  /**
   * Returns the caller of a route that checks its callers by itself, or throws. `action` is the name for audit lines.
   * `readCredential` is called only while keys are on, and throws ApiError `unauthorized` if the request has none.
   */
  async identify(
    request: RequestHead,
    action: string,
    params: object,
    readCredential: () => Credential,
  ): Promise<KeyCaller> {
    const caller = new KeyCaller(this.keys, request, action, params);
    await this.#identify(caller, request, readCredential).catch((error: unknown) => {
      throw this.#recordRefusal(caller, error);
    });
    return caller;
  }

  /** Runs `work` if a caller from `identify` may perform the action. An action that needs `admin` is audited. */
  async perform<Result>(caller: KeyCaller, action: Action, work: () => Result | Promise<Result>): Promise<Result> {
    caller.queue = action.queue;
    await authorize(caller, action.right, action.context).catch((error: unknown) => {
      throw this.#recordRefusal(caller, error);
    });
    return this.#run(caller, action.exchange, action.right === 'admin', work);
  }

  /**
   * Checks the ID token at the end of a sign-in as it would a bearer token, and writes the audit line. Rejects with
   * TokenRefusal, or with QueueError `unavailable`.
   */
  async signIn(request: RequestHead, action: string, token: string): Promise<KeyCaller> {
    const caller = new KeyCaller(this.keys, request, action, {});
    await this.#identifyPerson(caller, token).catch((error: unknown) => {
      throw this.#recordRefusal(caller, error);
    });
    this.#audit.acted(caller, null);
    return caller;
  }

  /** Writes the audit line of a sign-in that has failed before it had a token. See TokenRefusal for `kind`. */
  refuseSignIn(request: RequestHead, action: string, reason: string, kind: string = action): void {
    this.#recordRefusal(new KeyCaller(this.keys, request, action, {}), new TokenRefusal(kind, reason));
  }

  /** Completes the audit log, and stops reading the provider. Call it after the last request. */
  close(): void {
    this.oidc?.close();
    this.#audit.close();
  }

  async #run<Result>(caller: KeyCaller, exchange: Exchange, is_audited: boolean, work: () => Result | Promise<Result>) {
    const refusal = this.#refusalOf(caller);
    if (refusal !== null) throw this.#recordRefusal(caller, refusal);
    this.#running.set(exchange, caller);
    try {
      const result = await work();
      if (is_audited || caller.wants_audit) this.#audit.acted(caller, null);
      return result;
    } catch (caught) {
      // A wait that a revocation has interrupted must not blame the server.
      const is_interrupted = caught instanceof PhxError && caught.code === 'ABORTED';
      const error = (is_interrupted ? this.#refusalOf(caller) : null) ?? caught;
      const problem = problemOf(error);
      if (!this.#audit.refused(caller, problem) && (is_audited || caller.wants_audit))
        this.#audit.acted(caller, problem);
      throw error;
    } finally {
      this.#running.delete(exchange);
    }
  }

  async #identify(
    caller: KeyCaller,
    request: RequestHead,
    readCredential: (caller: KeyCaller) => Credential,
  ): Promise<void> {
    const { keys } = this;
    if (!keys.cache.is_fresh) {
      if (!this.#toleratesStaleKeys(caller) && !this.#wasMonitor(caller)) await keys.cache.refresh();
      else if (!keys.cache.was_confirmed) {
        await Promise.race([keys.cache.refresh().catch(() => undefined), delay(FIRST_KEYS_MS)]);
      }
      caller.was_monitor = !keys.cache.is_fresh && this.#wasMonitor(caller);
      if (caller.was_monitor) return;
    }
    if (!keys.are_required) {
      const problem = (keys.allows_proxies ? null : proxyProblem(request)) ?? foreignPageProblem(caller.headers);
      if (problem !== null) throw new ApiError('forbidden', problem);
      caller.is_unrestricted = true;
      return;
    }
    keys.checkUsable();
    const credential = readCredential(caller);
    const key = await keys.find(credential.id);
    // A revoked key has no digest. `check` refuses it, and the audit line names it.
    if (key === undefined || (key.revoked_at_ms === 0 && !(await credential.verify(key.digest)))) {
      throw new ApiError('unauthorized', UNKNOWN_KEY);
    }
    caller.key = key;
    keys.check(key);
    // Idle clients repeat this question, which must not use up the rate of a key that many of them share.
    if (caller.action !== 'getFeatureLevel') this.#takeToken(key);
  }

  /** Returns the bearer token if it is not an API key. The creator of a key may have chosen a secret of any form. */
  #tokenOf({ headers }: KeyCaller): string | undefined {
    if (this.oidc === undefined) return undefined;
    const text = BEARER.exec(headers.authorization ?? '')?.[1] ?? '';
    return isJwt(text) && this.keys.cache.get(keyIdOf(digestOf(text))) === undefined ? text : undefined;
  }

  async #identifyPerson(caller: KeyCaller, token: string): Promise<void> {
    const { keys, oidc } = this;
    assert(oidc !== undefined, 'an issuer is set');
    caller.token = await oidc.verify(token);
    const names = keyNamesOf(caller.token, oidc.settings);
    const findKeys = (): KeyEntry[] => activeKeys(names, keys.cache.entries(), keys.clock.now_ms());
    if (!keys.cache.is_fresh && STATUS_ROUTES.has(caller.action)) {
      caller.was_monitor = findKeys().some(({ id }) => this.last_keys.mayMonitor(id, keys.clock.now_ms()));
      if (caller.was_monitor) return;
    }
    if (!keys.cache.is_fresh || findKeys().length === 0) await keys.cache.refresh();
    keys.checkUsable();
    caller.role_keys = findKeys();
    if (caller.role_keys.length === 0) throw noActiveKey(names);
    const act = KEY_ONLY_ROUTES.get(caller.action);
    if (act !== undefined) {
      const reason = `a token cannot ${act}, because that would outlast the person's access: use an API key`;
      throw new TokenRefusal('lasting', reason, 'forbidden');
    }
    for (const key of caller.role_keys) this.#takeToken(key);
  }

  /** Operators need the status and the metrics most when the catalog has no master. */
  #toleratesStaleKeys({ is_monitoring }: KeyCaller): boolean {
    return is_monitoring && (this.keys.were_off || (this.last_keys.were_off && !this.keys.are_required));
  }

  #wasMonitor({ action, headers }: KeyCaller): boolean {
    const secret = BEARER.exec(headers.authorization ?? '')?.[1];
    if (!STATUS_ROUTES.has(action) || secret === undefined) return false;
    return this.last_keys.mayMonitor(keyIdOf(digestOf(secret)), this.keys.connection.environment.wall_ms());
  }

  #refusalOf(caller: KeyCaller): Error | null {
    return caller.was_monitor || this.#toleratesStaleKeys(caller) ? null : caller.refusal();
  }

  /** Returns the error. */
  #recordRefusal(caller: KeyCaller, error: unknown): unknown {
    this.#audit.refused(caller, problemOf(error), error instanceof TokenRefusal ? error : undefined);
    return error;
  }

  #takeToken({ id, rate_per_s }: KeyEntry): void {
    if (rate_per_s === 0) return;
    // A bucket that has been filling for ever starts full.
    const bucket = this.#buckets.get(id) ?? new TokenBucket(60 * rate_per_s, Number.NEGATIVE_INFINITY);
    this.#buckets.set(id, bucket);
    const { granted, wait_ms } = bucket.take(1, 60 * rate_per_s, performance.now());
    if (granted <= 0) throw new RateLimitError(rate_per_s, wait_ms);
  }
}

function bearerCredential({ headers }: KeyCaller): Credential {
  const secret = BEARER.exec(headers.authorization ?? '')?.[1];
  if (secret === undefined) {
    throw new ApiError('unauthorized', 'this cluster needs an API key: send the header "Authorization: Bearer KEY"');
  }
  if (!isSecret(secret)) {
    throw new ApiError(
      'unauthorized',
      isJwt(secret) ? 'this node takes no tokens, because it has no --oidc-issuer' : UNKNOWN_KEY,
    );
  }
  const digest = digestOf(secret);
  // The time of the look-up by id depends only on a hash, which says nothing about any secret.
  return { id: keyIdOf(digest), verify: (stored) => timingSafeEqual(stored, digest) };
}

/** Throws ApiError `forbidden` unless the caller has the right on the queue of its request. */
async function authorize(caller: KeyCaller, right: Right, { client }: GatewayContext, group?: string): Promise<void> {
  const { queue } = caller;
  if (!caller.may(right, queue, group)) requireRight(caller, right, queue);
  if (queue === undefined || pubIdOfName(queue) === null || caller.may('admin')) return;
  // A pub that has a name also answers to pub-N, which must not get around the grants for that name.
  caller.pub_name = await client.catalog.withQueue(queue, undefined, async (entry) => entry.name);
  if (caller.may(right, queue, group)) return;
  throw new ApiError('forbidden', `"${queue}" has another name, which the key must cover`);
}
