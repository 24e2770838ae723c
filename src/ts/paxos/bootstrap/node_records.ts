/**
 * Reads and writes the two node records: the bootstrap state of this replica, and the newest state that each peer has
 * reported. Each is a versioned JSON object in a state record of the write-ahead log. See
 * docs/internals/on-disk-format.md.
 */
import { PhxError } from '../../errors.js';
import { type LogEngine, type LogRecord, RecordKind } from '../../wal/engine.js';
import { REPLICAS_MAX } from '../core/member_ids.js';
import { decodeFields, encodeFields, isMemberListOrNull, isRandomId } from './json_codec.js';
import { type Incarnation, isCount } from './node_report.js';
import type { KnownPeer, Origin, OwnRecord } from './types.js';

/** The group number under which the log stores the node records. No Paxos group has it. */
export const NODE_GROUP = 0xffff_fffe;

/** The slot of the replica's record about itself. */
export const SLOT_OWN = 0;
const SLOT_PEERS = 1;
/** Version 1 is still read. It has no member ids, because only initial members could vote. */
const VERSION = 2;

const ORIGINS: readonly Origin[] = ['empty', 'votes', 'old', 'replaced', 'damage'];

interface NodeRecords {
  /** Null if the log has no node records. */
  readonly own: OwnRecord | null;
  readonly peers: readonly KnownPeer[];
}

/** The number of initial members, or `configured` before bootstrap. Throws like `readNodeRecords`. */
export function initialMemberCount(log: Pick<LogEngine, 'state' | 'recovery'>, configured: number): number {
  return readNodeRecords(log).own?.initial_members?.length ?? configured;
}

/** The record of an incarnation that has never started and knows no cluster. */
export function newOwnRecord(incarnation: Incarnation, origin: Origin): OwnRecord {
  return {
    incarnation,
    boot_count: 0,
    origin,
    agreed_members: null,
    initial_members: null,
    member_id: null,
    member_ids: null,
  };
}

/** Encodes both node records. The caller must write them in one append. */
export function encodeNodeRecords(own: OwnRecord, peers: readonly KnownPeer[]): LogRecord[] {
  return [stateRecord(SLOT_OWN, encodeFields(own)), stateRecord(SLOT_PEERS, { peers: peers.map(encodeFields) })];
}

/** The first records of a log that replaces a corrupt one. */
export function recordsAfterDamage(incarnation: Incarnation): LogRecord[] {
  return encodeNodeRecords(newOwnRecord(incarnation, 'damage'), []);
}

/** Reads both node records. Throws LOG_CORRUPT if they are damaged, and LOG_FORMAT if a newer release wrote them. */
export function readNodeRecords(log: Pick<LogEngine, 'state' | 'recovery'>): NodeRecords {
  // If the newest state record is damaged, the log returns the previous version. Using that version would silently lose
  // state.
  if (log.recovery.corrupt.some(({ group }) => group === NODE_GROUP)) throw malformed('the record is damaged');
  const own = log.state(NODE_GROUP, SLOT_OWN);
  const peers = log.state(NODE_GROUP, SLOT_PEERS);
  return {
    own: own === null ? null : decodeOwnRecord(own),
    peers: peers === null ? [] : decodePeers(parse(peers)),
  };
}

/** Whether the log has records of any Paxos group. */
export function hasGroupRecords(log: Pick<LogEngine, 'groups'>): boolean {
  return log.groups().some((group) => group !== NODE_GROUP);
}

function stateRecord(slot: number, fields: object): LogRecord {
  const body = Buffer.from(JSON.stringify({ version: VERSION, ...fields }), 'utf8');
  return { kind: RecordKind.state, group: NODE_GROUP, instance: slot, body: [body] };
}

function parse(body: Uint8Array): object {
  let json: unknown;
  try {
    json = JSON.parse(Buffer.from(body).toString('utf8'));
  } catch (error) {
    throw new PhxError('LOG_CORRUPT', 'cannot read a node record: invalid JSON', { cause: error });
  }
  if (typeof json !== 'object' || json === null) throw malformed('not a JSON object');
  const version = 'version' in json ? json.version : undefined;
  if (isCount(version) && version > VERSION) {
    const message = `a node record has version ${version}, but this release reads only up to ${VERSION}`;
    throw new PhxError('LOG_FORMAT', `${message}: start a newer release`);
  }
  if (version !== VERSION && version !== 1) throw malformed(`invalid version ${String(version)}`);
  return json;
}

/** Decodes the body of the record in `SLOT_OWN`. Throws like `readNodeRecords`. */
export function decodeOwnRecord(body: Uint8Array): OwnRecord {
  const json = parse(body);
  const fields = decodeFields(json);
  const { incarnation, boot_count, agreed_members, initial_members, member_id, initial_level } = fields;
  const origin = ORIGINS.find((known) => known === fields.origin);
  const member_ids = 'version' in json && json.version === 1 ? null : fields.member_ids;
  if (!isMemberListOrNull(agreed_members) || !isMemberListOrNull(initial_members))
    throw malformed('invalid initial members');
  if (!isRandomId(incarnation) || !isCount(boot_count)) throw malformed('invalid incarnation or boot count');
  if (origin === undefined) throw malformed('invalid origin');
  if ((member_id !== null && !isCount(member_id)) || !isIdListOrNull(member_ids)) throw malformed('invalid member id');
  const own = { incarnation, boot_count, origin, agreed_members, initial_members, member_id, member_ids };
  if (initial_level === undefined) return own;
  if (!isCount(initial_level)) throw malformed('invalid initial feature level');
  return { initial_level, ...own };
}

function decodePeers(json: object): KnownPeer[] {
  if (!('peers' in json && Array.isArray(json.peers))) throw malformed('missing list of peers');
  return json.peers.map(decodePeer);
}

function decodePeer(json: unknown): KnownPeer {
  if (typeof json !== 'object' || json === null) throw malformed('a peer is not a JSON object');
  const fields = decodeFields(json);
  const { replica, incarnation, boot_count, boot_id, durable_progress } = fields;
  if (!isCount(replica) || replica < 1 || replica > REPLICAS_MAX) throw malformed('a peer has an invalid node number');
  if (!isRandomId(incarnation) || !isRandomId(boot_id)) throw malformed('a peer has an invalid incarnation or boot id');
  if (!isCount(boot_count) || !isCount(durable_progress)) throw malformed('a peer has an invalid counter');
  let { member_id } = fields;
  // Version 1 has the flag `votes` instead of a member id. Its voters are initial members, whose member id is their
  // replica number.
  if ('votes' in json && typeof json.votes === 'boolean') member_id = json.votes ? replica : null;
  if (member_id !== null && !isCount(member_id)) throw malformed('a peer has an invalid member id');
  return { replica, incarnation, boot_count, boot_id, durable_progress, member_id };
}

function isIdListOrNull(value: unknown): value is readonly number[] | null {
  return value === null || (Array.isArray(value) && value.every((id) => isCount(id) && id >= 1));
}

function malformed(problem: string): PhxError {
  return new PhxError('LOG_CORRUPT', `cannot read a node record: ${problem}`);
}
