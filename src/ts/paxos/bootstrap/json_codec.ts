/** Maps in-memory property names to the JSON keys of the node records (on disk) and of the handshake (on the wire). */
import { REPLICAS_MAX } from '../core/member_ids.js';
import { type ClockReading, type InitialMembers, isCount, type NodeReport } from './node_report.js';
import type { KnownPeer, OwnRecord } from './types.js';

type Field = keyof NodeReport | keyof OwnRecord | keyof KnownPeer;

/** The JSON keys are part of the disk format and of the peer protocol, so they must never change. */
const JSON_KEYS: Readonly<Record<Field, string>> = {
  replica: 'place',
  incarnation: 'birth',
  boot_count: 'start',
  boot_id: 'run',
  durable_progress: 'position',
  origin: 'origin',
  agreed_members: 'agreed',
  initial_members: 'formed',
  member_id: 'member',
  member_ids: 'ids',
  initial_level: 'initial_level',
  level_max: 'level_max',
  was_damaged: 'damaged',
  clock: 'clock',
};

const RANDOM_ID = /^[0-9a-f]{16}$/;

/** Returns a copy of a record that has the JSON keys, in the record's own property order. */
export function encodeFields(record: NodeReport | OwnRecord | KnownPeer): Record<string, unknown> {
  return Object.fromEntries(Object.entries(record).map(([field, value]) => [JSON_KEYS[field as Field], value]));
}

/** Returns the unvalidated values of a parsed JSON object under their in-memory names. Ignores unknown keys. */
export function decodeFields(json: object): Partial<Record<Field, unknown>> {
  return Object.fromEntries(Object.entries(JSON_KEYS).map(([field, key]) => [field, Reflect.get(json, key)]));
}

/** Returns the report in a parsed JSON value, or null if a field is missing or invalid. */
export function decodeReport(json: unknown): NodeReport | null {
  if (typeof json !== 'object' || json === null) return null;
  const { level_max, was_damaged, clock, ...fields } = decodeFields(json);
  const { incarnation, boot_count, boot_id, durable_progress, agreed_members, initial_members, member_id } = fields;
  if (!isRandomId(incarnation) || !isRandomId(boot_id)) return null;
  if (!isMemberListOrNull(agreed_members) || !isMemberListOrNull(initial_members)) return null;
  if (!isCount(boot_count) || boot_count < 1 || !isCount(durable_progress)) return null;
  if (member_id !== null && !(isCount(member_id) && member_id >= 1)) return null;
  const basic = { incarnation, boot_count, boot_id, durable_progress, agreed_members, initial_members, member_id };
  const timed = isClockReading(clock) ? { clock, ...basic } : basic;
  const report: NodeReport = was_damaged === true ? { was_damaged, ...timed } : timed;
  if (level_max === undefined) return report;
  return isCount(level_max) ? { level_max, ...report } : null;
}

function isClockReading(value: unknown): value is ClockReading {
  const { wall_ms, monotonic_ms, agreed_ms = 0 } = Object(value);
  return [wall_ms, monotonic_ms, agreed_ms].every(Number.isSafeInteger);
}

/** Whether a value is a valid incarnation or boot id. */
export function isRandomId(value: unknown): value is string {
  return typeof value === 'string' && RANDOM_ID.test(value);
}

/**
 * Whether a value is null or a valid list of initial members. The list's length may differ from the configuration, as a
 * cluster can be resized.
 */
export function isMemberListOrNull(value: unknown): value is InitialMembers | null {
  if (value === null) return true;
  if (!Array.isArray(value) || value.length < 1 || value.length > REPLICAS_MAX) return false;
  return value.every((incarnation) => incarnation === null || isRandomId(incarnation));
}
