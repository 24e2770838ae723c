/** Linearizable reads and writes of one key on a lock server, with the checks that precede them. */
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
import type { WriteResult } from './lock_table.js';
import { STATE_BYTES_MAX, VALUE_BYTES_MAX } from './options.js';
import { wireKeyBytes } from './raw_fields.js';
import type { LockRecord } from './record.js';
import { groupOfKey, type LockStateMachine } from './state_machine.js';

/** A lock server's own ids and its peers' current addresses. */
export type LockView = AddressBook & Destination;

/** The replicated state and the Paxos log that requests are served from. */
export interface Replication {
  readonly view: LockView;
  readonly log: ReplicatedLog;
  readonly machine: LockStateMachine;
  /**
   * Whether there is enough disk space for a SetString request. When space is low, SetString is refused, so that the
   * remaining space lasts for acquiring and renewing locks.
   */
  readonly hasSpace: (group: number) => boolean;
}

/** The topic and the set of lock servers (`lock_id`) that a request is addressed to. */
export interface Destination {
  readonly topic_id: number;
  readonly lock_id: number;
}

/** A write command without its time stamp. */
export type Write = Omit<PutCommand, keyof Stamp> | Omit<DeleteCommand, keyof Stamp>;

/** The result of a read. `record` is null if the key is missing. */
export interface Found {
  readonly record: LockRecord | null;
}

/** Returns null if the request is addressed to this server, and otherwise the refusal to send. */
export function checkDestination({ topic_id, lock_id }: Destination, destination: Destination): Refusal | null {
  if (destination.topic_id !== topic_id) return refusal(RetCode.RANGE_TOPIC);
  if (destination.lock_id !== lock_id) return refusal(RetCode.RANGE_LOCK);
  return null;
}

/** Reads a key on the master. The result was current at some moment during the call. */
export async function readKey(key: string, replication: Replication): Promise<Found | Refusal> {
  const { view, log, machine } = replication;
  if (!isKey(key)) return refusal(RetCode.KEY);
  const group = groupOfKey(key, log.groups);
  const elsewhere = checkMaster(view, log, group);
  if (elsewhere !== null) return elsewhere;
  for (;;) {
    const record = machine.table(group).record(key) ?? null;
    // A record that has expired only by this master's clock could reappear under a new master whose clock lags. In that
    // case the loop first replicates the clock reading, which makes the expiry final, and then reads again.
    if (record === null || record.expires_ms > machine.clock(group).now_ms()) {
      // Check mastership again: this process may have stalled since the first check, and lost its lease.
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

/** Proposes a write, and resolves with its result once it has been applied. */
export async function writeKey(write: Write, replication: Replication): Promise<WriteResult | Refusal> {
  const { view, log, machine } = replication;
  if (!isKey(write.key)) return refusal(RetCode.KEY);
  const group = groupOfKey(write.key, log.groups);
  const refused = checkMaster(view, log, group) ?? checkCapacity(group, write, replication);
  if (refused !== null) return refused;
  const { self: stamped_by } = machine.clock(group);
  const time_ms = machine.clock(group).now_ms();
  try {
    const { result } = await log.propose(group, encodeCommand({ stamped_by, time_ms, ...write }));
    assert(isWriteResult(result), 'applying a write must return a WriteResult');
    return result;
  } catch (error) {
    if (!(error instanceof PhxError)) throw error;
    return proposalRefusal(error, () => checkMaster(view, log, group));
  }
}

/** Replicates the current reading of a Paxos group's clock. Rejects with the errors of `log.propose`. */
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

function checkCapacity(group: number, write: Write, { machine, hasSpace }: Replication): Refusal | null {
  if (write.kind === CommandKind.delete || write.lease_ms === 0) return null;
  if (write.value.length > VALUE_BYTES_MAX) return refusal(RetCode.SIZE_TOO_LARGE);
  const table = machine.table(group);
  // A Paxos group above its size limit still accepts writes that neither add a key nor lengthen a value, so that
  // existing locks can be renewed.
  const grows = write.value.length > (table.record(write.key)?.value.length ?? -1);
  if (grows && table.bytes > STATE_BYTES_MAX) return refusal(RetCode.SIZE_TOO_LARGE);
  return write.kind === CommandKind.set && !hasSpace(group) ? refusal(RetCode.PROPOSE_FAST_REJECT) : null;
}

function isWriteResult(result: unknown): result is WriteResult {
  return typeof result === 'object' && result !== null && 'code' in result && 'version' in result;
}
