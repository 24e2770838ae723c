/** The routes with which workers receive and settle messages. */

import {
  BATCH_MESSAGES_MAX,
  checkBatch,
  PROGRESS_BYTES_MAX,
  RECEIVE_WAIT_MS_MAX,
  RESULT_BYTES_MAX,
} from '../../protocol/queues/limits.js';
import { DEFAULT_GROUP } from '../../protocol/queues/settings.js';
import type { ReceivedMessage } from '../../store_client/queues/receiver.js';
import type { AckResult, Settler } from '../../store_client/queues/settler.js';
import { AckSends, readAckSends } from './ack_sends.js';
import { duration, leaseMs, Name, QueueParams, shortText } from './fields.js';
import { requireGroup, requireReceipts } from './group_rights.js';
import { MESSAGE_FIELDS, messageJson } from './message_json.js';
import { invalidField, Problem, problemOf } from './problem.js';
import { receiveMessages } from './receive.js';
import { type Call, type Route, route } from './route.js';
import { type Static, Type } from './schema.js';
import { fromBase64, SEND_JSON_BYTES_MAX } from './send_routes.js';
import { OMISSION_NOTES } from './status_json.js';

const RECEIVE = { right: 'receive', on_queue: true, by_group: true } as const;
const OK = { ok: true };

const batchSize = (description: string) =>
  Type.Integer({ minimum: 1, maximum: BATCH_MESSAGES_MAX, default: 1, description });

/** The schema of a message in the reply to a receive. */
export const Received = Type.Object(
  {
    ...MESSAGE_FIELDS,
    receipt: Type.String({ description: 'Settles this delivery.' }),
    attempt: Type.Integer({ description: '1 for the first delivery.' }),
    isolate: Type.Boolean({ description: 'The last two leases expired: run nothing beside this message.' }),
    keep_results: Type.Optional(
      Type.Boolean({ description: "Set if a client should store its handler's return value." }),
    ),
  },
  { title: 'ReceivedMessage' },
);

const receive = route({
  method: 'POST',
  url: '/v1/queues/:queue/receive',
  name: 'receive',
  summary: 'Lease messages, and wait for some if there are none',
  access: RECEIVE,
  params: QueueParams,
  body: Type.Object(
    Type.AllOptional({
      group: Name,
      max: batchSize('The most messages to return. A reply may have fewer although more are ready.'),
      wait_ms: Type.Integer({ minimum: 0, maximum: RECEIVE_WAIT_MS_MAX, default: 0, description: 'How long to wait.' }),
      lease_ms: leaseMs("The duration of the leases. The default is the group's setting."),
      per_key: batchSize('The most messages with the same key. Handle them in order, and stop at a failure.'),
      worker: shortText(
        "The name under which the worker counts among the group's `workers`, and which a status shows.",
      ),
      request_id: shortText('Repeating a request with this id returns the same leases.'),
      repeated: Type.Boolean({
        default: true,
        description: 'Set this to false on the first attempt, so that the server skips the search for earlier leases.',
      }),
    }),
  ),
  replies: {
    200: Type.Object({
      messages: Type.Array(Received),
      lease_ms: Type.Optional(leaseMs('The duration of the leases, if there are any.')),
    }),
  },
  async handle({ client, params: { queue }, body, caller, exchange, request }) {
    requireGroup(caller, 'receive', queue, body.group ?? DEFAULT_GROUP);
    const { worker: name, ...fields } = body;
    const worker = { name: name ?? request.socket.remoteAddress ?? 'local', is_shared: name === undefined };
    const options = { signal: exchange.signal, worker, ...fields };
    const messages = await receiveMessages(client, exchange, queue, options);
    return { messages: messages.map(receivedJson), lease_ms: messages[0]?.lease_ms };
  },
});

const receipts = Type.Array(Type.String(), { maxItems: BATCH_MESSAGES_MAX });
const Settled = Type.Object({
  results: Type.Array(
    Type.Union([Type.Object({ ok: Type.Boolean({ enum: [true] }) }), Type.Object({ error: Problem })]),
  ),
});
const SETTLE = { method: 'POST', access: RECEIVE, params: QueueParams, replies: { 200: Settled } } as const;

const Ack = Type.Object(
  {
    receipt: Type.String(),
    ...Type.AllOptional({
      result: Type.String({ description: 'The result. One above 64 KiB is left out, and the status says so.' }),
      result_base64: Type.String({ description: 'The result as padded base64, instead of `result`.' }),
      result_omitted: Type.Enum(['too_large', 'not_encodable'], { description: 'Why the worker sends no result.' }),
      send: AckSends,
    }),
  },
  { title: 'Ack' },
);

const ack = route({
  url: '/v1/queues/:queue/ack',
  name: 'ack',
  summary: 'Report that messages are handled, store their results, and send further messages',
  needs_body: true,
  body_bytes_max: SEND_JSON_BYTES_MAX,
  body: Type.Object(Type.AllOptional({ receipts, acks: Type.Array(Ack, { maxItems: BATCH_MESSAGES_MAX }) }), {
    description: 'It needs either `receipts` or `acks`.',
  }),
  ...SETTLE,
  async handle(call) {
    const { receipts, acks } = call.body;
    if (receipts !== undefined && acks !== undefined)
      throw invalidField('acks', 'must not be set together with receipts');
    if (receipts !== undefined) return settle(call, 'ack', receipts, {});
    if (acks === undefined) throw invalidField('receipts', 'is required, unless acks is set');
    const results = acks.map(resultOf);
    const sizes = results.map((result) => (typeof result === 'object' ? result.length : 0));
    checkBatch(
      acks.length,
      sizes.reduce((sum, size) => sum + size, 0),
    );
    return settle(
      call,
      'ack',
      acks.map(({ receipt }) => receipt),
      { results, sends: await readAckSends(call, acks) },
    );
  },
});

const nack = route({
  url: '/v1/queues/:queue/nack',
  name: 'nack',
  summary: 'Report that messages have failed',
  body: Type.Object({
    receipts,
    ...Type.AllOptional({
      delay_ms: duration("The wait before the retry. The default is the group's backoff."),
      reason: Type.String({ description: 'The error, which the status keeps. It is cut to 8 KiB.' }),
      dead: Type.Boolean({ default: false, description: 'Skips the remaining attempts.' }),
    }),
  }),
  ...SETTLE,
  handle: (call) => settle(call, 'nack', call.body.receipts, call.body),
});

const extend = route({
  url: '/v1/queues/:queue/extend',
  name: 'extend',
  summary: 'Move the deadlines of leases',
  body: Type.Object({
    receipts,
    lease_ms: Type.Optional(leaseMs("The new duration, from now. The default is the group's setting.")),
    progress: Type.Optional(
      Type.String({ maxLength: PROGRESS_BYTES_MAX, description: 'A text of up to 1 KiB, which the status shows.' }),
    ),
  }),
  ...SETTLE,
  handle: (call) => settle(call, 'extend', call.body.receipts, call.body),
});

const release = route({
  url: '/v1/queues/:queue/release',
  name: 'release',
  summary: 'Give messages back without counting an attempt',
  body: Type.Object({
    receipts,
    delay_ms: Type.Optional(duration('Postpones the messages, and with them the later messages of their keys.')),
  }),
  ...SETTLE,
  handle: (call) => settle(call, 'release', call.body.receipts, call.body),
});

/** The routes of this file. */
export const LEASE_ROUTES: readonly Route[] = [receive, ack, nack, extend, release];

function receivedJson(message: ReceivedMessage): Static<typeof Received> {
  // `Object.assign` is much slower than these assignments.
  const json = messageJson(message) as Static<typeof Received>;
  json.receipt = message.receipt;
  json.attempt = message.attempt;
  json.isolate = message.isolate;
  if (message.keep_results) json.keep_results = true;
  return json;
}

function resultOf({ result, result_base64, result_omitted }: Static<typeof Ack>, at: number): AckResult {
  if ([result, result_base64, result_omitted].filter((field) => field !== undefined).length > 1) {
    throw invalidField(`acks[${at}]`, 'may have only one of result, result_base64 and result_omitted');
  }
  if (result_omitted !== undefined) return OMISSION_NOTES[result_omitted];
  const bytes =
    result_base64 === undefined
      ? result === undefined
        ? undefined
        : Buffer.from(result)
      : fromBase64(result_base64, `acks[${at}].result_base64`);
  return bytes !== undefined && bytes.length > RESULT_BYTES_MAX ? OMISSION_NOTES.too_large : bytes;
}

async function settle<Action extends 'ack' | 'nack' | 'extend' | 'release'>(
  call: Call<{ queue: string }>,
  action: Action,
  receipts: readonly string[],
  options: Parameters<Settler[Action]>[2],
): Promise<Static<typeof Settled>> {
  await requireReceipts(call, call.params.queue, receipts);
  const results = await call.client.leases[action](call.params.queue, receipts, options);
  return { results: results.map((error) => (error === null ? OK : { error: problemOf(error) })) };
}
