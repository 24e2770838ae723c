/** Chooses between JSON and protobuf for an HTTP request and its reply. */
import type { FastifyRequest } from 'fastify';
import { STREAM_ROUTES } from '../../common/stream/stream_frames.js';
import { PAYLOADS, type Payloads } from '../../common/stream/stream_payloads.js';

/** HTTP libraries use both names, and some add parameters. */
const PROTOBUF_TYPES = /^application\/(?:x-)?protobuf\s*(?:;|$)/i;

const PAYLOADS_BY_URL = new Map(
  Object.entries(STREAM_ROUTES).map(([kind, path]) => [`/v1/queues/:queue/${path}`, PAYLOADS[Number(kind)]]),
);

/** Returns the protobuf messages of a request and its reply, or undefined if they are not in protobuf. */
export function payloadsOf(request: FastifyRequest): Payloads | undefined {
  if (request.method !== 'POST' || !PROTOBUF_TYPES.test(request.headers['content-type'] ?? '')) return undefined;
  return PAYLOADS_BY_URL.get(request.routeOptions.url ?? '');
}
