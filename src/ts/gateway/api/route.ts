/**
 * This folder holds the HTTP API. Each route is one entry of a table (routes.ts), whose schemas give its validation,
 * its types and its part of the OpenAPI document. This file defines such an entry.
 */
import type { FastifyReply, FastifyRequest } from 'fastify';
import type { Logger } from '../../common/logger.js';
import type { TlsSettings } from '../../common/net/tls_settings.js';
import type { Topology } from '../../store_client/queues/connection.js';
import type { QueueClient } from '../../store_client/queues/queue_client.js';
import type { Exchange } from './exchange.js';
import type { PubSender } from './pub_sender.js';
import type { Static, TObject, TSchema } from './schema.js';
import type { Traffic } from './traffic.js';

/** What a caller may do. `any` stands for at least one of the others. */
export type Right = 'send' | 'receive' | 'read' | 'monitor' | 'admin' | 'any';

/**
 * The right that a route needs. With `on_queue`, the right must cover the queue in the `:queue` parameter. Otherwise
 * it must cover all queues, unless it is `any`. A route with `lists` shows only the queues on which the caller has that
 * right, and refuses a caller who has it on none. A route with `by_group` also admits a caller whose right covers only
 * some groups, and checks the group itself (group_rights.ts).
 */
export type Access =
  | 'public'
  | { readonly right: Right; readonly on_queue: boolean; readonly lists?: Right; readonly by_group?: boolean };

/** The sender of a request. */
export interface Caller {
  /**
   * Whether the caller has a right. `queue` is undefined if the operation does not concern one queue, and `group` if it
   * concerns all groups.
   */
  may(right: Right, queue?: string, group?: string): boolean;
}

/** Identifies the sender of a request before its body is read. Rejects unless the sender meets the route's rule. */
export type Authenticate = (reply: FastifyReply) => Promise<Caller>;

/** The parts of a gateway that routes and plugins use. */
export interface GatewayContext {
  readonly client: QueueClient;
  readonly topology: () => Topology;
  /** The option `tls` of every `RpcClient` that calls the stores. */
  readonly peer_tls: TlsSettings | undefined;
  readonly logger: Logger;
  readonly pubs: PubSender;
  readonly traffic: Traffic;
  readonly routes: readonly Route[];
}

/** A request that has passed the checks of its route. */
export interface Call<Params = unknown, Query = unknown, Body = unknown> extends GatewayContext {
  readonly params: Params;
  readonly query: Query;
  readonly body: Body;
  /** The body as it was sent. */
  readonly bytes: Buffer;
  readonly caller: Caller;
  readonly exchange: Exchange;
  readonly request: FastifyRequest;
  readonly reply: FastifyReply;
}

interface RouteFields {
  readonly method: 'GET' | 'PUT' | 'POST' | 'PATCH' | 'DELETE';
  /** The path, with parameters such as `:queue`. */
  readonly url: string;
  /** The `operationId` in the OpenAPI document. */
  readonly name: string;
  readonly summary: string;
  readonly access: Access;
  /**
   * Accepts any bytes as the body, instead of JSON.
   * @default false
   */
  readonly has_raw_body?: boolean;
  /**
   * Marks a body as required although none of its fields is, because it needs one of several.
   * @default false
   */
  readonly needs_body?: boolean;
  /** @default 256 KiB */
  readonly body_bytes_max?: number;
  /** The schema of each reply other than a problem document, by status; null for a reply without a body. */
  readonly replies: Readonly<Record<number, TSchema | null>>;
  /** @default 'application/json' */
  readonly reply_type?: string;
}

/** An entry of the route table. A missing schema allows no fields. */
export interface Route extends RouteFields {
  readonly params?: TObject;
  readonly query?: TObject;
  readonly body?: TObject;
  /** Resolves to the reply's JSON value, or to undefined for status 204. Throws ApiError or QueueError. */
  handle(call: Call): unknown;
}

/** Defines a route whose handler gets the types of its schemas. */
export function route<Params extends TObject, Query extends TObject, Body extends TObject>(
  definition: RouteFields & {
    readonly params?: Params;
    readonly query?: Query;
    readonly body?: Body;
    handle(call: Call<Static<Params>, Static<Query>, Static<Body>>): unknown;
  },
): Route {
  return definition;
}

declare module 'fastify' {
  interface FastifyContextConfig {
    /** The entry of the route table, for the hooks of plugins. */
    route?: Route;
  }
}
