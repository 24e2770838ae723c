/**
 * This folder decides who may use the HTTP API (docs/security.md). This file identifies the caller of each request, and
 * holds the caller to its key for as long as the request runs.
 */
import { timingSafeEqual } from 'node:crypto';
import type { FastifyReply, FastifyRequest } from 'fastify';
import type { Logger } from '../../common/logger.js';
import { TokenBucket } from '../../common/token_bucket.js';
import type { KeyEntry } from '../../protocol/messages.js';
import { digestOf, isSecret, keyIdOf } from '../../protocol/queues/keys.js';
import { pubIdOfName } from '../../protocol/queues/settings.js';
import { requireRight } from '../api/dispatch.js';
import { ApiError, problemOf } from '../api/problem.js';
import type { Call, GatewayContext, Route } from '../api/route.js';
import { AuditLog } from './audit.js';
import { callerOf, KeyCaller } from './caller.js';
import type { ClusterKeys } from './cluster_keys.js';
import { foreignPageProblem } from './origin.js';

const BEARER = /^Bearer +(\S+)$/i;
/** A receive ends within this time, so a later expiry needs no timer. */
const EXPIRY_TIMER_MS_MAX = 120_000;

/** Checks the requests of one gateway. */
export class Auth {
  readonly #keys: ClusterKeys;
  readonly #audit: AuditLog;
  /** By key id. */
  readonly #buckets = new Map<string, TokenBucket>();
  /** One function for each receive in progress, which ends it if its key is no longer valid. */
  readonly #receives = new Set<() => void>();

  constructor(keys: ClusterKeys, logger: Logger) {
    this.#keys = keys;
    this.#audit = new AuditLog(logger, (text) => keys.cache.get(keyIdOf(digestOf(text))) !== undefined);
    keys.cache.onWatched = () => {
      for (const recheck of this.#receives) recheck();
      for (const id of this.#buckets.keys()) if (keys.cache.get(id)?.revoked_at_ms !== 0) this.#buckets.delete(id);
    };
  }

  /** Returns the caller of a request, before its body is read. Throws unless the caller may use the route. */
  async authenticate(reply: FastifyReply, context: GatewayContext): Promise<KeyCaller> {
    const { request } = reply;
    const caller = new KeyCaller(request);
    try {
      if (!this.#keys.cache.is_fresh) await this.#keys.cache.refresh();
      if (this.#keys.are_required) {
        this.#keys.checkUsable();
        caller.key = await this.#identify(request);
        this.#keys.check(caller.key);
        this.#takeToken(caller.key, reply);
      } else {
        const problem = foreignPageProblem(request.headers);
        if (problem !== null) throw new ApiError('forbidden', problem);
        caller.is_unrestricted = true;
      }
      await authorize(caller, context);
      return caller;
    } catch (error) {
      this.#audit.refused(caller, problemOf(error));
      throw error;
    }
  }

  /** Returns a route that checks its caller's key again once the body has arrived, and that writes audit lines. */
  guard(route: Route): Route {
    const { access, method, name } = route;
    if (access === 'public') return route;
    const is_administrative = method !== 'GET' && (access.right === 'admin' || access.right === 'any');
    const handle = async (call: Call): Promise<unknown> => {
      const caller = callerOf(call);
      // A caller who may not create a queue can still confirm with PUT that it exists, which changes nothing.
      const is_audited = is_administrative && caller.may('admin', caller.queue);
      try {
        this.#keys.check(caller.key);
        const result = await (name === 'receive' ? this.#receive(route, call) : route.handle(call));
        if (is_audited) this.#audit.acted(caller, null);
        return result;
      } catch (error) {
        const problem = problemOf(error);
        if (!this.#audit.refused(caller, problem) && is_audited) this.#audit.acted(caller, problem);
        throw error;
      }
    };
    return { ...route, handle };
  }

  async #identify({ headers }: FastifyRequest): Promise<KeyEntry> {
    const secret = BEARER.exec(headers.authorization ?? '')?.[1];
    if (secret === undefined) {
      throw new ApiError('unauthorized', 'this cluster needs an API key: send the header "Authorization: Bearer KEY"');
    }
    if (isSecret(secret)) {
      const digest = digestOf(secret);
      // The time of this look-up depends only on a hash, which says nothing about any secret.
      const key = await this.#keys.find(keyIdOf(digest));
      // A revoked key has no digest. It is returned so that its refusal can name it.
      if (key !== undefined && (key.revoked_at_ms !== 0 || timingSafeEqual(key.digest, digest))) return key;
    }
    throw new ApiError('unauthorized', 'this cluster does not know the API key');
  }

  #takeToken({ id, rate_per_s }: KeyEntry, reply: FastifyReply): void {
    if (rate_per_s === 0) return;
    // A bucket that has been filling for ever starts full.
    const bucket = this.#buckets.get(id) ?? new TokenBucket(60 * rate_per_s, Number.NEGATIVE_INFINITY);
    this.#buckets.set(id, bucket);
    const { granted, wait_ms } = bucket.take(1, 60 * rate_per_s, performance.now());
    if (granted > 0) return;
    reply.header('retry-after', Math.ceil(wait_ms / 1_000));
    throw new ApiError('rate_limited', `the API key allows ${rate_per_s} requests per second: slow down`);
  }

  /** An interrupted receive holds no lease, so its messages lose no attempt. */
  async #receive(route: Route, call: Call): Promise<unknown> {
    const { key } = callerOf(call);
    let refusal: unknown;
    const recheck = (): void => {
      try {
        this.#keys.check(key);
      } catch (error) {
        refusal = error;
        call.exchange.interrupt();
      }
    };
    const expiry_ms = (key?.expires_at_ms || Number.POSITIVE_INFINITY) - Date.now();
    // A timer may fire one millisecond early.
    const timer = expiry_ms < EXPIRY_TIMER_MS_MAX ? setTimeout(recheck, expiry_ms + 2) : undefined;
    this.#receives.add(recheck);
    try {
      const result = await route.handle(call);
      // Messages that were leased before the interruption go out, because an error would leave them leased.
      if (refusal === undefined || Reflect.get(Object(result), 'messages')?.length > 0) return result;
      throw refusal;
    } finally {
      clearTimeout(timer);
      this.#receives.delete(recheck);
    }
  }
}

/** Throws ApiError `forbidden` unless the caller meets the access rule of its route. */
async function authorize(caller: KeyCaller, { client }: GatewayContext): Promise<void> {
  const { route, queue } = caller;
  if (route === undefined || route.access === 'public') throw new ApiError('forbidden', 'the route has no access rule');
  const { right, lists } = route.access;
  requireRight(caller, right, queue);
  if (lists !== undefined && !caller.hasSomewhere(lists)) requireRight(caller, lists);
  if (queue === undefined || pubIdOfName(queue) === null || caller.may('admin')) return;
  // A pub that has a name also answers to pub-N, which must not get around the grants for that name.
  const name = await client.catalog.withQueue(queue, undefined, async (entry) => entry.name);
  if (!caller.may(right, name))
    throw new ApiError('forbidden', `"${queue}" has another name, which the key must cover`);
}
