/** Replicas of this checkout and of release 0.1.0 understand each other's bytes. */
import test from 'ava';
import { encodeFields } from '../../src/ts/paxos/bootstrap/json_codec.js';
import type { NodeReport } from '../../src/ts/paxos/bootstrap/node_report.js';
import { decodeMessages, encodeMessage } from '../../src/ts/paxos/transport/codec.js';
import { FrameReader, frameHead } from '../../src/ts/paxos/transport/frames.js';
import { decodeStatus, HelloReader, HelloReplyReader } from '../../src/ts/paxos/transport/handshake.js';
import { like } from '../support/like.js';
import { CURRENT } from './deployment.js';
import { type PeerBytes, plain } from './generate_peer_bytes.js';
import { FRAME_HEAD_BYTES, HELLO_HEAD_BYTES, shakeHands } from './handshake.js';
import { fixture } from './released_data.js';
import { withoutAdditions } from './shape.js';

const { handshake, answers: expected, old_folder_refusal, messages } = fixture<PeerBytes>('peer_bytes.json');

/** For each handshake part: the offset of its JSON object, and the range of header bytes that must not change. */
const PARTS = {
  hello: { json_at: HELLO_HEAD_BYTES, fixed: [0, 8] },
  welcome: { json_at: 1 + FRAME_HEAD_BYTES, fixed: [0, 1] },
  status: { json_at: FRAME_HEAD_BYTES + 8, fixed: [FRAME_HEAD_BYTES + 4, FRAME_HEAD_BYTES + 8] },
} as const;
/** Release 0.1.0 rejects a longer hello, hello reply (`welcome` in the fixture) or status. */
const PART_BYTES_MAX = 8192;

function bytes(hex = ''): Buffer {
  return Buffer.from(hex, 'hex');
}

function fieldsOf(part: keyof typeof PARTS, hex: string | undefined): Record<string, unknown> {
  return JSON.parse(bytes(hex).toString('utf8', PARTS[part].json_at));
}

/** Returns the state that a replica reports in a handshake, under the JSON keys that are used on the wire. */
function wireFields(report: NodeReport | null | undefined): unknown {
  return report && encodeFields(report);
}

function payloadOf(frame: string): Buffer {
  return Buffer.concat([...new FrameReader().push(bytes(frame))]);
}

function refusalIn(hex: string): unknown {
  const reader = new HelloReplyReader();
  reader.push(bytes(hex));
  return reader.refusal();
}

test('decodes the hello, hello reply and status of release 0.1.0', (t) => {
  const {
    version: _,
    credentials: __,
    cluster,
    from,
    to,
    groups,
    replicas,
    ...report
  } = fieldsOf('hello', handshake.hello);
  const hello = new HelloReader().push(bytes(handshake.hello))?.hello;
  like(t, hello, { cluster, from, to, groups, replicas });
  like(t, wireFields(hello?.report), report);
  like(t, wireFields(new HelloReplyReader().push(bytes(handshake.welcome))), fieldsOf('welcome', handshake.welcome));
  like(t, wireFields(decodeStatus(payloadOf(handshake.status))), fieldsOf('status', handshake.status));
});

test('decodes the handshake refusals of release 0.1.0', (t) => {
  like(t, refusalIn(handshake.refusal), { type: 'refused', reason: bytes(handshake.refusal).toString('utf8', 1) });
  like(t, refusalIn(old_folder_refusal), { type: 'stale', reason: 'an older copy' });
});

test('a running replica accepts a peer of release 0.1.0, and sends every field that the peer needs', async (t) => {
  const sent = await shakeHands(CURRENT, 2, handshake);
  for (const part of ['hello', 'welcome', 'status'] as const) {
    const [actual, released] = [fieldsOf(part, sent[part]), fieldsOf(part, expected[part])];
    t.deepEqual(bytes(sent[part]).subarray(...PARTS[part].fixed), bytes(expected[part]).subarray(...PARTS[part].fixed));
    t.true(bytes(sent[part]).length <= PART_BYTES_MAX);
    // The boot id (`run`) is random, and the durable progress (`position`) depends on the writes at startup.
    t.regex(String(actual['run']), /^[0-9a-f]{16}$/, part);
    t.true(Number.isSafeInteger(actual['position']), part);
    t.deepEqual(
      withoutAdditions({ ...actual, run: released['run'], position: released['position'] }, released),
      released,
      part,
    );
  }
  t.is(sent.alive, expected.alive);
  t.is(bytes(sent.refusal)[0], bytes(expected.refusal)[0]);
  t.true(bytes(sent.refusal).length > 1, 'a refusal has a reason');
});

test('each kind of peer message of release 0.1.0 is decoded, and encoded to the same bytes', (t) => {
  t.is(new Set(messages.map(({ envelope }) => envelope.message.type)).size, 18);
  for (const { envelope, frame } of messages) {
    const decoded = [...decodeMessages(payloadOf(frame))];
    t.deepEqual(withoutAdditions(plain(decoded), [envelope]), [envelope]);
    const parts = decoded.flatMap((message) => encodeMessage(message));
    t.is(Buffer.concat([frameHead(parts), ...parts]).toString('hex'), frame, envelope.message.type);
  }
});
