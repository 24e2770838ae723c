import type { IncomingHttpHeaders } from 'node:http';
import { assert } from '../../errors.js';
import type { Grant, KeyEntry } from '../../protocol/messages.js';
import { ADMIN_GRANTS, allows } from '../../protocol/queues/keys.js';
import type { Caller, OperationCall, Right } from '../api/operation.js';
import type { RequestHead } from '../api/route.js';
import type { ClusterKeys } from './cluster_keys.js';

/** The sender of one request. It has no right until it has been identified. */
export class KeyCaller implements Caller {
  readonly headers: IncomingHttpHeaders;
  /** The parameters in the request's path, for audit lines. */
  readonly params: object;
  /** The name of the route or action, for audit lines. */
  readonly action: string;
  /** Read at once, because a closed socket forgets it. */
  readonly address: string | undefined;
  /** The queue that the access rule concerns, if any. */
  queue: string | undefined;
  /** The name of the pub that `queue` calls pub-N. A grant for one group must cover both names. */
  pub_name: string | undefined;
  key: KeyEntry | null = null;
  /** Set while keys are off. */
  is_unrestricted = false;
  /** Whether the request only reads the cluster's status, counts or metrics. */
  is_monitoring = false;
  /** Set if the caller's key could not be checked, but was allowed to monitor when it last could. */
  was_monitor = false;
  /** What the request acts on, if its path does not say so, for its audit line. */
  subject: string | undefined;
  /** Set once the operation has asked for an audit line. */
  wants_audit = false;
  readonly #keys: ClusterKeys;

  constructor(keys: ClusterKeys, request: RequestHead, action: string, params: object) {
    this.#keys = keys;
    this.headers = request.headers;
    this.params = params;
    this.action = action;
    this.address = request.socket.remoteAddress;
  }

  get grants(): readonly Grant[] {
    if (this.was_monitor) return [{ right: 'monitor', queues: '*' }];
    return this.is_unrestricted ? ADMIN_GRANTS : (this.key?.grants ?? []);
  }

  /** Without a queue, `any` asks for a right on some queue, and every other right must cover all queues. */
  may(right: Right, queue?: string, group?: string): boolean {
    const { grants, pub_name } = this;
    if (right === 'any' && queue === undefined) return grants.length > 0;
    if (pub_name !== undefined && queue === this.queue && !allows(grants, right, pub_name, group)) return false;
    return allows(grants, right, queue, group);
  }

  checkKey(): void {
    this.#keys.check(this.key);
  }

  audit(subject: string): void {
    this.subject = subject;
    this.wants_audit = true;
  }

  /** Whether the caller has a right on at least one pattern. */
  hasSomewhere(right: Right): boolean {
    return this.grants.some(({ queues }) => this.may(right, queues));
  }
}

/** Returns the caller that `Auth.authenticate` has made for a call. */
export function callerOf({ caller }: OperationCall): KeyCaller {
  assert(caller instanceof KeyCaller, 'the request has been authenticated');
  return caller;
}
