/** Reads and writes of one key: who may answer, and what has to be decided before anybody hears of it. */
import { assert, PhxError } from '../errors.js';
import type { ReplicatedLog } from '../paxos/replicated_log.js';
import { RetCode } from '../protocol/ret_code.js';
import {
  type AddressBook,
  checkMaster,
  proposalRefusal,
  type Refusal,
  refusal,
} from '../replica/leadership/mastership.js';
import {
  CommandKind,
  type DeleteCommand,
  encodeCommand,
  KEY_BYTES_MAX,
  type PutCommand,
  type Stamp,
} from './command.js';
import type { LockRecord, WriteResult } from './lock_table.js';
import { STATE_BYTES_MAX, VALUE_BYTES_MAX } from './options.js';
import { wireKeyBytes } from './raw_fields.js';
import { groupOfKey, type LockStateMachine } from './state_machine.js';

/** What a lock server knows of itself, as it is now. */
export type LockView = AddressBook & Destination;

/** What requests are served with. */
export interface Replication {
  readonly view: LockView;
  readonly log: ReplicatedLog;
  readonly machine: LockStateMachine;
  /** Whether the disk has room for strings; what is left serves locks. */
  readonly hasSpace: (group: number) => boolean;
}

/** Which lock servers a request is for. */
export interface Destination {
  readonly topic_id: number;
  readonly lock_id: number;
}

/** A write before it is stamped. */
export type Write = Omit<PutCommand, keyof Stamp> | Omit<DeleteCommand, keyof Stamp>;

/** A record that was read; null if there is none. */
export interface Found {
  readonly record: LockRecord | null;
}

/** Checks that a request is for this server. Returns null if so. */
export function checkDestination({ topic_id, lock_id }: Destination, destination: Destination): Refusal | null {
  if (destination.topic_id !== topic_id) return refusal(RetCode.RANGE_TOPIC);
  if (destination.lock_id !== lock_id) return refusal(RetCode.RANGE_LOCK);
  return null;
}

/** Reads a key as it is at some moment of the call. */
export async function readKey(key: string, replication: Replication): Promise<Found | Refusal> {
  const { view, log, machine } = replication;
  if (!isKey(key)) return refusal(RetCode.KEY);
  const group = groupOfKey(key, log.groups);
  const elsewhere = checkMaster(view, log, group);
  if (elsewhere !== null) return elsewhere;
  for (;;) {
    const record = machine.table(group).record(key) ?? null;
    // The next master's clock may be behind this one: nobody hears that a lease is over before all replicas know it.
    if (record === null || record.expires_ms > machine.clock(group).now_ms()) {
      // While this process stood still, another replica may have become master.
      return checkMaster(view, log, group) ?? { record };
    }
    try {
      await advanceTime(group, replication);
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      return proposalRefusal(error, () => checkMaster(view, log, group));
    }
  }
}

/** Writes a key. The result says what became of it once it was applied. */
export async function writeKey(write: Write, replication: Replication): Promise<WriteResult | Refusal> {
  const { view, log, machine } = replication;
  if (!isKey(write.key)) return refusal(RetCode.KEY);
  const group = groupOfKey(write.key, log.groups);
  const refused = checkMaster(view, log, group) ?? checkRoom(group, write, replication);
  if (refused !== null) return refused;
  const { self: stamped_by } = machine.clock(group);
  const time_ms = machine.clock(group).now_ms();
  try {
    const { result } = await log.propose(group, encodeCommand({ stamped_by, time_ms, ...write }));
    assert(isWriteResult(result), 'a write has its result');
    return result;
  } catch (error) {
    if (!(error instanceof PhxError)) throw error;
    return proposalRefusal(error, () => checkMaster(view, log, group));
  }
}

/** Replicates the time of a group's clock. Rejects as `propose` does. */
export async function advanceTime(
  group: number,
  { log, machine }: Pick<Replication, 'log' | 'machine'>,
): Promise<void> {
  const clock = machine.clock(group);
  const stamp = { stamped_by: clock.self, time_ms: clock.now_ms() };
  await log.propose(group, encodeCommand({ kind: CommandKind.time, ...stamp }));
}

function isKey(key: string): boolean {
  return key !== '' && wireKeyBytes(key) <= KEY_BYTES_MAX;
}

function checkRoom(group: number, write: Write, { machine, hasSpace }: Replication): Refusal | null {
  if (write.kind === CommandKind.delete || write.lease_ms === 0) return null;
  if (write.value.length > VALUE_BYTES_MAX) return refusal(RetCode.SIZE_TOO_LARGE);
  const table = machine.table(group);
  // Locks that are there are renewed all the same.
  const grows = write.value.length > (table.record(write.key)?.value.length ?? -1);
  if (grows && table.bytes > STATE_BYTES_MAX) return refusal(RetCode.SIZE_TOO_LARGE);
  return write.kind === CommandKind.set && !hasSpace(group) ? refusal(RetCode.PROPOSE_FAST_REJECT) : null;
}

function isWriteResult(result: unknown): result is WriteResult {
  return typeof result === 'object' && result !== null && 'code' in result && 'version' in result;
}
