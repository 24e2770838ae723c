/** The routes with which an operator ends the restore hold of a cluster. */
import { RESTORED_WORKFLOWS_MAX } from '../../../common/queue_api/restore_hold.js';
import type { QueueClient } from '../../../store_client/queues/queue_client.js';
import type { ChangeOptions } from '../exchange.js';
import { Count } from '../fields.js';
import { relayJson } from '../outbox/relay_routes.js';
import { ApiError } from '../problem.js';
import { type Route, route } from '../route.js';
import { type Static, Type } from '../schema.js';

const WORKFLOWS_DEFAULT = 100;
/** The most relays that a refusal names. */
const NAMED_RELAYS_MAX = 10;

const Listed = Type.Array(Type.Object({ queue: Type.String(), group: Type.String(), id: Type.String() }), {
  description: 'The first `limit` of them.',
});
const RestoredWorkflows = Type.Object({
  count: Count,
  workflows: Listed,
  waiting_count: Type.Integer({
    minimum: 0,
    description: 'The further workflows that have waited for a time or a signal ever since the backup.',
  }),
  waiting: Listed,
});

/** The reply of `GET /v1/backup/workflows`. */
export type RestoredWorkflows = Static<typeof RestoredWorkflows>;

const listRestoredWorkflows = route({
  method: 'GET',
  url: '/v1/backup/workflows',
  name: 'listRestoredWorkflows',
  summary: 'List the workflows of a held cluster that the lost cluster may have continued',
  access: { right: 'admin', on_queue: false },
  query: Type.Object({
    limit: Type.Optional(Type.Integer({ minimum: 0, maximum: RESTORED_WORKFLOWS_MAX, default: WORKFLOWS_DEFAULT })),
    without_steps: Type.Optional(
      Type.Boolean({
        default: false,
        description:
          'List instead the messages with stable keys that have no steps, but may have begun in the lost time.',
      }),
    ),
  }),
  replies: { 200: RestoredWorkflows },
  async handle({ client, exchange: { signal }, query }): Promise<RestoredWorkflows> {
    const { limit = WORKFLOWS_DEFAULT, without_steps } = query;
    return client.restore.workflows(await client.restore.state({ signal }), { limit, without_steps }, { signal });
  },
});

/** Resolves to false if the cluster is not held. Rejects with `conflict` after a further restore, or while a relay is behind. */
export async function endRestoreHold(
  client: QueueClient,
  request: { readonly incarnation: string; readonly force?: boolean },
  options?: ChangeOptions,
): Promise<boolean> {
  const restore = await client.restore.state(options);
  if (restore.stores_with_restore_hold.length === 0) return false;
  if (restore.incarnation !== request.incarnation)
    throw new ApiError('conflict', 'the cluster has been restored since this incarnation was read', 'incarnation');
  const relays = request.force ? [] : await client.restore.relays(options);
  const behind = relays
    .map((relay) => relayJson(relay, restore, client.now_ms()))
    .filter(({ state }) => state !== 'caught_up');
  if (behind.length > 0) {
    const named = behind.slice(0, NAMED_RELAYS_MAX).map(({ name, state }) => `"${name}" is ${state}`);
    throw new ApiError('conflict', `not every relay has caught up (${named.join(', ')}): wait, or set force`);
  }
  await client.restore.resume(restore, options);
  return true;
}

const resumeCluster = route({
  method: 'POST',
  url: '/v1/backup/resume',
  name: 'resumeCluster',
  summary: 'End the hold of a restored cluster',
  access: { right: 'admin', on_queue: false },
  body: Type.Object({
    incarnation: Type.String({
      maxLength: 256,
      description: 'From `GET /v1/relays`. It keeps a late request from ending the hold of a later restore.',
    }),
    force: Type.Optional(Type.Boolean({ default: false, description: 'Resume although a relay has not caught up.' })),
  }),
  replies: { 200: Type.Object({ resumed: Type.Boolean({ description: 'False if the cluster was not held.' }) }) },
  async handle({ client, exchange, body }) {
    return { resumed: await endRestoreHold(client, body, await exchange.beginChange()) };
  },
});

/** The routes of this file. */
export const RESUME_ROUTES: readonly Route[] = [listRestoredWorkflows, resumeCluster];
