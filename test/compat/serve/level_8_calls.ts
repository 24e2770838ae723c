/** The calls with the fields that release 0.8.0 added. The stream and the HTTP routes take the same payloads. */
import assert from 'node:assert/strict';
import { outboxId, STABLE } from './level_8_states.js';
import { type Part, STABLE_QUEUE } from './recorded_parts.js';
import type { RecordedRequest } from './recorded_requests.js';

/** Makes and records a call to `STABLE_QUEUE`, and resolves to its reply. */
type Call = (route: RecordedRequest['route'], payload: object) => Promise<Part | undefined>;

/** Sends the rows of an outbox, and runs the one that remains as a workflow with a version and undos. */
export async function converseAtLevel8(call: Call): Promise<void> {
  const created_at = '2026-01-01T00:00:00.000Z';
  const abort = { group: 'default', reason: 'left', force: true, verdict: 'aborted_unstarted', created_at };
  const rows = [
    { verdict: 'stored_stable', created_at },
    { verdict: 'duplicate', target: outboxId(0) },
    { may_have_run: true, abort },
  ];
  const messages = rows.map((row, at) => ({ body: 'row', headers: { 'outbox-id': outboxId(at) }, row }));
  const sent = await call('messages', {
    messages,
    source: { id: 'outbox-1', first_sequence: 1, previous_sequence: 0, outbox: 'shop' },
  });
  assert.match(JSON.stringify(sent), /"verdict":"duplicate","target"/);
  const receive = async (expected: RegExp): Promise<string> => {
    const [message] = (await call('receive', { max: 1, wait_ms: 30_000, ...STABLE }))?.payload?.messages ?? [];
    assert.match(JSON.stringify(message), expected);
    return message?.receipt ?? '';
  };
  const receipt = await receive(/"work_id"/);
  const write = { receipt, version: 3 };
  await call('steps', { begin: { name: 'charge', action_key: 'key' }, ...write });
  await call('steps', { name: 'inner', outer: 'charge', value: '1', ...write });
  await call('steps', { name: 'charge', value: '17', begin: { name: 'ship', final: true }, ...write });
  await call('release', { receipts: [receipt] });
  const child = { queue: STABLE_QUEUE, messages: [{ body: 'child' }], on_dead_child: 'wait_unless_refused' };
  const again = await receive(/"version":3,"begun"/);
  await call('spawn', { ...write, receipt: again, name: 'ship', done: true, invoke: true, ...child });
}
