import type { FastifyRequest } from 'fastify';
import { assert } from '../../errors.js';
import type { Grant, KeyEntry } from '../../protocol/messages.js';
import { ADMIN_GRANTS, allows } from '../../protocol/queues/keys.js';
import type { Call, Caller, Right, Route } from '../api/route.js';

/** The sender of one request. It has no right until it has been identified. */
export class KeyCaller implements Caller {
  readonly request: FastifyRequest;
  readonly route: Route | undefined;
  /** The queue that the route's access rule concerns, if any. */
  readonly queue: string | undefined;
  /** Read at once, because a closed socket forgets it. */
  readonly address: string | undefined;
  key: KeyEntry | null = null;
  /** Set while keys are off. */
  is_unrestricted = false;
  /** The id of the key that the request creates or revokes, for its audit line. */
  subject: string | undefined;

  constructor(request: FastifyRequest) {
    const { route } = request.routeOptions.config;
    const is_on_queue = route !== undefined && route.access !== 'public' && route.access.on_queue;
    this.request = request;
    this.route = route;
    this.queue = is_on_queue ? String(Reflect.get(Object(request.params), 'queue')) : undefined;
    this.address = request.socket.remoteAddress;
  }

  get grants(): readonly Grant[] {
    return this.is_unrestricted ? ADMIN_GRANTS : (this.key?.grants ?? []);
  }

  /** Without a queue, `any` asks for a right on some queue, and every other right must cover all queues. */
  may(right: Right, queue?: string): boolean {
    return right === 'any' && queue === undefined ? this.grants.length > 0 : allows(this.grants, right, queue);
  }

  /** Whether the caller has a right on at least one pattern. */
  hasSomewhere(right: Right): boolean {
    return this.grants.some(({ queues }) => this.may(right, queues));
  }
}

/** Returns the caller that `Auth.authenticate` has made for a call. */
export function callerOf({ caller }: Pick<Call, 'caller'>): KeyCaller {
  assert(caller instanceof KeyCaller, 'the request has been authenticated');
  return caller;
}
