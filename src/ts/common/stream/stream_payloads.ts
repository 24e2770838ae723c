/**
 * The protobuf payloads of the HTTP API and of version 2 of the stream (proto/stream.proto). Each has the fields of its
 * HTTP route, so a client can set nothing else.
 */

import { type FieldEntry, Table } from '../encoding/table_codec.js';
import type { FieldName, StoredField } from '../queue_api/message_fields.js';
import { FrameKind } from './stream_frames.js';

/** The media type of these payloads in HTTP. */
export const PROTOBUF_TYPE = 'application/x-protobuf';

const CONTENT = {
  body: [1, 'body'],
  body_base64: [1, 'base64'],
  headers: [2, 'text', 'map'],
  headers_base64: [3, 'base64', 'map'],
} as const;

const STORED = {
  key: [4, 'text'],
  dedup_id: [5, 'text'],
  priority: [6, 'uint'],
  tenant: [7, 'text'],
} as const satisfies Record<StoredField, FieldEntry>;

const SENT = {
  ...STORED,
  delay_ms: [20, 'uint'],
  deliver_at: [21, 'text'],
  dedup_mode: [22, 'text'],
  max_delay_ms: [23, 'uint'],
  retry: [24, new Table({ max_attempts: [1, 'uint'], backoff_min_ms: [2, 'uint'], backoff_max_ms: [3, 'uint'] })],
} as const satisfies Record<FieldName, FieldEntry>;

// biome-ignore format: the fields share lines.
const ROW_ABORT = new Table({
  group: [1, 'text'], reason: [2, 'text'], force: [3, 'bool'], verdict: [4, 'text'], created_at: [5, 'text'],
});
// biome-ignore format: the fields share lines.
const OUTBOX_ROW = new Table({
  verdict: [1, 'text'], target: [2, 'text'], created_at: [3, 'text'], may_have_run: [4, 'bool'], abort: [5, ROW_ABORT],
});

// biome-ignore format: the fields share lines.
const NEW_MESSAGE = new Table({
  ...CONTENT, ...SENT, handle_id: [30, 'uint'], queue: [31, 'text'], row: [32, OUTBOX_ROW],
});

/** The payload of a reply with a status from 400 on. */
// biome-ignore format: the fields share lines.
export const PROBLEM = new Table({
  type: [1, 'text'], title: [2, 'text'], status: [3, 'uint'], code: [4, 'text'], detail: [5, 'text'],
  retryable: [6, 'bool'], outcome_unknown: [7, 'bool'], field: [8, 'text'], down_store: [9, 'uint'],
});

// biome-ignore format: the fields share lines.
const ORIGIN = new Table({
  queue: [1, 'text'], group: [2, 'text'], id: [3, 'text'], reason: [4, 'text'], attempts: [5, 'uint'],
  sent_at: [6, 'text'], dedup_id: [7, 'text'], failed_step: [8, 'text'],
});

const REPEATS = new Table({ name_hash: [1, 'text'], count: [2, 'uint'] });
// biome-ignore format: the fields share lines.
const STEP = new Table({
  name: [1, 'text'], kind: [2, 'text'], value: [3, 'text'], at: [4, 'text'], index: [5, 'uint'], attempts: [6, 'uint'],
  generation: [7, 'uint'], abort_requested: [8, 'bool'], continuations: [9, 'uint'], repeats: [10, REPEATS, 'list'],
});
const PARENT = new Table({ queue: [1, 'text'], group: [2, 'text'], id: [3, 'text'] });

// biome-ignore format: the fields share lines.
const RECEIVED = new Table({
  ...CONTENT, ...STORED,
  id: [12, 'text'], sent_at: [13, 'text'], receipt: [14, 'text'], attempt: [15, 'uint'], isolate: [40, 'bool'],
  keep_results: [41, 'bool'], origin: [42, ORIGIN], buffer_type: [43, 'uint'], last_attempt: [44, 'bool'],
  steps: [45, STEP, 'list'], parent: [46, PARENT], stable_id: [47, 'text'], may_share: [48, 'bool'],
  inbox_id: [49, 'text'], excluded: [50, 'bool'], idempotency_key: [51, 'text'], work_id: [52, 'text'],
}, ['headers']);

// biome-ignore format: the fields share lines.
const ACK = new Table({
  receipt: [1, 'text'], result: [2, 'text'], result_base64: [3, 'base64'], result_omitted: [4, 'text'],
  send: [5, NEW_MESSAGE, 'list'],
});

// biome-ignore format: the fields share lines.
const RESULT = new Table({
  error: [1, PROBLEM], id: [2, 'text'], duplicate: [3, 'bool'], ok: [4, 'bool'], deadline: [5, 'uint'],
  abort_requested: [6, 'bool'], aborted: [7, 'bool'], verdict: [8, 'text'], target: [9, 'text'],
});

/** The numbers by which a node recognizes a repeated send. */
export const PRODUCER = new Table({
  id: [1, 'text'],
  first_sequence: [2, 'uint'],
  settled_below: [3, 'uint'],
  repeated: [4, 'bool'],
});
const SOURCE = new Table({
  id: [1, 'text'],
  first_sequence: [2, 'uint'],
  previous_sequence: [3, 'uint'],
  outbox: [4, 'text'],
});
const RESULTS = new Table({ results: [1, RESULT, 'list'] }, ['results']);

/** The tables of a call's payload and of the payload of its successful reply. */
export interface Payloads {
  readonly call: Table;
  readonly reply: Table;
}

const SEND: Payloads = {
  call: new Table({ messages: [1, NEW_MESSAGE, 'list'], producer: [2, PRODUCER], source: [3, SOURCE] }, ['messages']),
  reply: RESULTS,
};

// biome-ignore format: the fields share lines.
const RECEIVE: Payloads = {
  call: new Table({
    group: [1, 'text'], max: [2, 'uint'], wait_ms: [3, 'uint'], lease_ms: [4, 'uint'], per_key: [5, 'uint'],
    worker: [6, 'text'], request_id: [7, 'text'], repeated: [8, 'bool'], cancel: [9, 'bool'],
    suspects_held: [10, 'uint'], stable_keys: [11, 'bool'],
  }),
  reply: new Table({ messages: [1, RECEIVED, 'list'], lease_ms: [2, 'uint'] }, ['messages']),
};

// biome-ignore format: the fields share lines.
const SETTLE: Payloads = {
  call: new Table({
    receipts: [1, 'text', 'list'], acks: [2, ACK, 'list'], delay_ms: [3, 'uint'], reason: [4, 'text'],
    dead: [5, 'bool'], lease_ms: [6, 'uint'], progress: [7, 'text'], if_deadline: [8, 'uint'], unstarted: [9, 'bool'],
    hold: [10, 'text'],
  }, ['receipts']),
  reply: RESULTS,
};

const PENDING_STEP = new Table({ name: [1, 'text'], attempt: [2, 'uint'] });
const JOURNAL_WRITE = { generation: [20, 'uint'], on_abort: [21, 'text'], start_index: [22, 'uint'] } as const;

// biome-ignore format: the fields share lines.
const JOURNAL: Payloads = {
  call: new Table({
    receipt: [1, 'text'], name: [2, 'text'], value: [3, 'text'], for: [4, 'text'], timeout_ms: [5, 'uint'],
    until: [6, 'text'], signals: [7, 'text', 'list'], spawn: [8, 'text'], pending: [9, PENDING_STEP, 'list'],
    outer: [10, 'text'], start_only: [11, 'bool'], ...JOURNAL_WRITE,
  }),
  reply: new Table({
    value: [1, 'text'], suspended: [2, 'bool'], count: [3, 'uint'], index: [4, 'uint'], abort_requested: [5, 'bool'],
    steps: [6, STEP, 'list'], due: [7, 'text', 'list'], attempt: [8, 'uint'],
  }),
};

// biome-ignore format: the fields share lines.
const SPAWN_CALL = new Table({
  receipt: [1, 'text'], name: [2, 'text'], queue: [3, 'text'], group: [4, 'text'], first_index: [5, 'uint'],
  messages: [6, NEW_MESSAGE, 'list'], done: [7, 'bool'], invoke: [8, 'bool'], timeout_ms: [9, 'uint'],
  body_digests: [10, 'text', 'list'], on_dead_child: [11, 'text'], ...JOURNAL_WRITE,
}, ['messages']);

/** The payloads of each kind of call. */
export const PAYLOADS: Readonly<Record<number, Payloads>> = {
  [FrameKind.SEND]: SEND,
  [FrameKind.RECEIVE]: RECEIVE,
  [FrameKind.SUBSCRIBE]: RECEIVE,
  [FrameKind.RECEIVE_RECORDS]: RECEIVE,
  [FrameKind.SUBSCRIBE_RECORDS]: RECEIVE,
  [FrameKind.ACK]: SETTLE,
  [FrameKind.NACK]: SETTLE,
  [FrameKind.EXTEND]: SETTLE,
  [FrameKind.RELEASE]: SETTLE,
  [FrameKind.STEP]: JOURNAL,
  [FrameKind.SUSPEND]: JOURNAL,
  [FrameKind.SPAWN]: { call: SPAWN_CALL, reply: JOURNAL.reply },
  [FrameKind.WATCH]: {
    call: SETTLE.call,
    reply: new Table({ revoked: [1, 'uint', 'list'], aborted: [2, 'uint', 'list'] }),
  },
};
