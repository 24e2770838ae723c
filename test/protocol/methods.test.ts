/** Compares the table of RPC methods with the protobuf definitions, the manual and the released codes. */
import { readFileSync } from 'node:fs';
import test from 'ava';
import { FrameKind, STREAM_ROUTES } from '../../src/ts/common/stream/stream_frames.js';
import { decode, encode } from '../../src/ts/protocol/messages.js';
import { METHOD_ENTRIES } from '../../src/ts/protocol/queues/methods.js';
import { LINK_METHODS } from '../../src/ts/rpc/link_frames.js';
import { like } from '../support/like.js';

const MANUAL = readFileSync('docs/from-files/wire-protocol.md', 'utf8');

test('store.proto declares every method of named queues with its messages', (t) => {
  const declaration = /rpc (\w+)\(phxqueue\.queues\.(\w+)\)\s+returns \(phxqueue\.queues\.(\w+)\)/g;
  const declared = [...readFileSync('proto/rpc/store.proto', 'utf8').matchAll(declaration)];
  t.deepEqual(
    declared.map((match) => match.slice(1).join(' ')).sort(),
    Array.from(METHOD_ENTRIES, ([name, { request, response }]) => `${name} ${request} ${response}`).sort(),
  );
});

test('the wire protocol says once where to send each method', (t) => {
  const table = MANUAL.split('| Methods | Send them to |')[1]?.split('\n\n')[0] ?? '';
  const listed = Array.from(table.matchAll(/`(\w+)`/g), ([, name]) => name);
  t.deepEqual(listed.sort(), [...METHOD_ENTRIES.keys()].sort());
});

test('the wire protocol lists the code of every method that a link carries, and no two share a code', (t) => {
  const row = MANUAL.split('\n').find((line) => line.startsWith('| Call, with a body')) ?? '';
  const coded = [...METHOD_ENTRIES].filter(([, { link_code }]) => link_code !== undefined);
  const listed = Array.from(row.matchAll(/\d+ `\w+`/g), ([text]) => text);
  t.deepEqual(listed.sort(), Array.from(LINK_METHODS, ([code, name]) => `${code} \`${name}\``).sort());
  t.is(LINK_METHODS.size, coded.length);
});

test('links and streams keep the codes of release 0.3.0', (t) => {
  const methods = 'Send Settle Lease Watch Subscribe Unsubscribe Confirm ReportWorkers AwaitMessage'.split(' ');
  for (const [index, name] of methods.entries()) t.is(LINK_METHODS.get(index + 1), name);
  const routes = 'messages receive ack nack extend release receive'.split(' ');
  for (const [index, name] of routes.entries()) t.is(STREAM_ROUTES[index + 1], name);
  like(t, FrameKind, { REPLY: 0, SUBSCRIBE: 7, CANCEL: 8, CONFIRM: 9 });
});

test('the request of every change carries its stamp', (t) => {
  const change = { id: 'one', sent_ms: 1, timeout_ms: 2, age_ms: 3 };
  for (const [name, { kind, request }] of METHOD_ENTRIES) {
    if (kind === 'change') like(t, decode(request, encode(request, { change } as object)), { change }, name);
  }
});
