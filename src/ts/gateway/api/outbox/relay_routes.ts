/** The routes through which relays report to the cluster, so that a restored cluster knows when it has their rows. */

import { RELAY_ID_PATTERN, RELAY_STATES, REPORT_LIMITS } from '../../../common/queue_api/restore_hold.js';
import type { RelayEntry } from '../../../protocol/messages.js';
import type { ClusterRestore } from '../../../store_client/queues/admin/restore_client.js';
import { formatInstant, instant } from '../fields.js';
import { type Route, route } from '../route.js';
import { type Static, Type } from '../schema.js';

/** A relay reports every few seconds. One that has not caught up counts as missing after this much silence. */
const SILENCE_MS_MAX = 10_000;
/** The next report replaces one that cannot be stored in this time. */
const REPORT_TIMEOUT_MS = 5_000;

const RelayParams = Type.Object({
  id: Type.String({
    pattern: RELAY_ID_PATTERN,
    description: "Identifies the relay's outbox. Use a hash of its own id, which permits aborts.",
  }),
});
const RelayName = Type.String({
  minLength: 1,
  maxLength: REPORT_LIMITS.name,
  description: 'Tells an operator where the outbox is.',
});
const RelayProblem = Type.Object(
  {
    queue: Type.Optional(Type.String({ maxLength: REPORT_LIMITS.queue })),
    code: Type.String({ minLength: 1, maxLength: REPORT_LIMITS.code }),
    detail: Type.String({ maxLength: REPORT_LIMITS.detail }),
  },
  { title: 'RelayProblem', description: 'Something that keeps a relay from sending rows.' },
);
const RESTORE_FIELDS = {
  incarnation: Type.String({ description: 'Changes with every restore or recovery of a store.' }),
  held: Type.Boolean({ description: 'Whether a store waits for `phxqueue backup resume`.' }),
};
const Relay = Type.Object(
  {
    id: Type.String(),
    name: RelayName,
    state: Type.Enum([...RELAY_STATES, 'missing'], {
      description: 'A relay is `caught_up` only if it has said so about the present incarnation.',
    }),
    last_seen_at: instant('The time of its last report. After a failover or a restore, it may be an hour too early.'),
    problems: Type.Array(RelayProblem),
  },
  { title: 'Relay' },
);
const Relays = Type.Object({ ...RESTORE_FIELDS, relays: Type.Array(Relay) });

/** One relay, as the routes show it. */
export type Relay = Static<typeof Relay>;
/** The reply of `GET /v1/relays`. */
export type Relays = Static<typeof Relays>;

const reportRelay = route({
  method: 'PUT',
  url: '/v1/relays/:id',
  name: 'reportRelay',
  summary: 'Report the state of a relay',
  access: { right: 'any', on_queue: false, lists: 'send' },
  params: RelayParams,
  body: Type.Object({
    name: RelayName,
    state: Type.Enum(RELAY_STATES, {
      description: '`caught_up` means that every row from before the relay learned of `incarnation` has been sent.',
    }),
    ...Type.AllOptional({
      incarnation: Type.String({
        maxLength: REPORT_LIMITS.incarnation,
        description: 'The incarnation from an earlier reply, against which the relay has checked its queues.',
      }),
      problems: Type.Array(RelayProblem, { maxItems: REPORT_LIMITS.problems }),
    }),
  }),
  replies: { 200: Type.Object(RESTORE_FIELDS) },
  async handle({ client, exchange, params, body }) {
    const options = { signal: exchange.signal, timeout_ms: REPORT_TIMEOUT_MS };
    await client.restore.report(params.id, body, options);
    return restoreJson(await client.restore.state(options));
  },
});

const listRelays = route({
  method: 'GET',
  url: '/v1/relays',
  name: 'listRelays',
  summary: 'List the relays that have reported in the last seven days',
  access: { right: 'monitor', on_queue: false },
  replies: { 200: Relays },
  async handle({ client, exchange: { signal } }): Promise<Relays> {
    const restore = await client.restore.state({ signal });
    const relays = await client.restore.relays({ signal });
    return { ...restoreJson(restore), relays: relays.map((relay) => relayJson(relay, restore, client.now_ms())) };
  },
});

const forgetRelay = route({
  method: 'DELETE',
  url: '/v1/relays/:id',
  name: 'forgetRelay',
  summary: 'Forget a relay until its next report, so that no restored cluster waits for it',
  access: { right: 'admin', on_queue: false },
  params: RelayParams,
  replies: { 204: null },
  handle: async ({ client, exchange, params }) => client.restore.forgetRelay(params.id, await exchange.beginChange()),
});

/** The routes of this file. */
export const RELAY_ROUTES: readonly Route[] = [reportRelay, listRelays, forgetRelay];

/** Describes a relay with regard to the present incarnation. */
export function relayJson(relay: RelayEntry, restore: ClusterRestore, now_ms: number): Relay {
  const { id, name, seen_ms, report } = relay;
  const problems = (report?.problems ?? []).map(({ queue, ...problem }) => ({ ...(queue && { queue }), ...problem }));
  return { id, name, state: stateOf(relay, restore, now_ms), last_seen_at: formatInstant(seen_ms), problems };
}

function stateOf({ report, seen_ms }: RelayEntry, { incarnation }: ClusterRestore, now_ms: number): Relay['state'] {
  if (report?.state === 'caught_up' && report.incarnation === incarnation) return 'caught_up';
  if (report === undefined || now_ms - seen_ms > SILENCE_MS_MAX) return 'missing';
  return report.state === 'blocked' ? 'blocked' : 'sending';
}

function restoreJson({ incarnation, stores_with_restore_hold }: ClusterRestore): Omit<Relays, 'relays'> {
  return { incarnation, held: stores_with_restore_hold.length > 0 };
}
