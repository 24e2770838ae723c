/** Records the bytes that replicas of a release send to each other. */
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { type Handshake, shakeHands } from './handshake.js';

/**
 * A Paxos or snapshot message as the release decodes it, and the frame that carries it. Bytes are arrays of numbers.
 */
export interface RecordedMessage {
  readonly envelope: { readonly message: { readonly type: string } };
  readonly frame: string;
}

/** Contents of peer_bytes.json. */
export interface PeerBytes {
  /** The bytes that store replica 1 of the release sent to replica 2. */
  readonly handshake: Required<Handshake>;
  /** The bytes that store replica 2 of the release sent in answer to `handshake`. */
  readonly answers: Required<Handshake>;
  /** The refusal that is sent to a replica whose data folder is stale, such as a restored backup. */
  readonly old_folder_refusal: string;
  readonly messages: readonly RecordedMessage[];
}

/** Above 2^32, so that both words of a u64 matter. */
const BALLOT = 2 ** 33 + 1;
const VALUE = Uint8Array.of(0, 1, 254, 255);
const ENTRIES = [11, 12].map((instance) => ({ instance, ballot: BALLOT, value: VALUE }));
const ID = { instance: 40, checksum: 0xdead_beef };
const SIZES = { configurations_bytes: 5, state_bytes: 6, retention_bytes: 7 };

const MESSAGES = [
  { type: 'pre_vote', round: 3, chosen_through: 10 },
  { type: 'pre_vote_reply', round: 3, granted: true, promised: BALLOT },
  { type: 'prepare', ballot: BALLOT, chosen_through: 10 },
  { type: 'promise', ballot: BALLOT, chosen_through: 10, entries: ENTRIES },
  { type: 'accept', ballot: BALLOT, instance: 11, chosen_through: 10, value: VALUE },
  { type: 'accepted', ballot: BALLOT, instances: [11, 12] },
  { type: 'reject', ballot: BALLOT, promised: BALLOT + 1 },
  { type: 'heartbeat', ballot: BALLOT, chosen_through: 10, applied_through: 9, sent_at_ms: 1234.5, lease_ms: 300 },
  // `chain` is the running checksum of all applied values, which replicas compare to detect divergence.
  { type: 'heartbeat_reply', ballot: BALLOT, sent_at_ms: 1234.5, granted: true, instance: 9, chain: 0xcafe_f00d },
  { type: 'fetch', from: 5, through: 8 },
  { type: 'learn', entries: ENTRIES },
  { type: 'diverged', instance: 9, chain: 0xcafe_f00d },
  { type: 'release', ballot: BALLOT },
  { type: 'take_over', ballot: BALLOT },
  { type: 'removed' },
  { type: 'snapshot_offer', head: { chain: 0xcafe_f00d, first_needed: 30, state_checksum: 99, ...ID, ...SIZES } },
  { type: 'snapshot_fetch', id: ID, offset: 4096 },
  { type: 'snapshot_part', id: ID, offset: 4096, checksum: 77, bytes: VALUE },
];

/** A value as plain JSON data, with byte strings as arrays of numbers. */
export function plain<T>(value: unknown): T {
  // Read the value from its parent object, because `Buffer.toJSON` has already converted `replaced`.
  function bytesAsArray(this: Record<string, unknown>, key: string, replaced: unknown): unknown {
    const original = this[key];
    return original instanceof Uint8Array ? [...original] : replaced;
  }
  return JSON.parse(JSON.stringify(value, bytesAsArray));
}

/** Records the handshake from running replicas, and one message of each kind from the release's encoder. */
export async function generatePeerBytes(release: string): Promise<object> {
  // A replica sends each handshake message only after it has received the previous message. So alternate between the
  // two replicas, and replay to each the bytes that the other has sent so far.
  let handshake = await shakeHands(release, 1, {});
  for (const replica of [2, 1, 2, 1] as const) handshake = await shakeHands(release, replica, handshake);
  const answers = await shakeHands(release, 2, handshake);
  const load = (name: string) => import(pathToFileURL(join(release, 'dist/src/ts/paxos', name)).href);
  const [{ encodeMessage }, { frameHead }, { refusalBytes }] = await Promise.all([
    load('codec.js'),
    load('frames.js'),
    load('handshake.js'),
  ]);
  const envelopes = MESSAGES.map((message) => ({ group: 1, from: 17, to: 2, message }));
  const messages = [...envelopes, { lacks_space: true, ...envelopes[8] }].map((envelope) => {
    const parts: Uint8Array[] = encodeMessage(envelope);
    return { envelope: plain(envelope), frame: Buffer.concat([frameHead(parts), ...parts]).toString('hex') };
  });
  return { handshake, answers, old_folder_refusal: refusalBytes('an older copy', true).toString('hex'), messages };
}
