/** The format of the Paxos logs that releases recorded, and their replay. */
import { createHash } from 'node:crypto';
import { join } from 'node:path';
import { ballotFrom } from '../../../src/ts/paxos/core/ballot.js';
import { batchValue } from '../../../src/ts/paxos/core/value.js';
import { commandsIn } from '../../../src/ts/paxos/driver/recovery.js';
import { decode, type SendResponse } from '../../../src/ts/protocol/messages.js';
import { CommandKind, decodeCommand } from '../../../src/ts/store/host/state/command.js';
import type { StoreStateMachine } from '../../../src/ts/store/host/state/state_machine.js';
import type { LeaseGrant } from '../../../src/ts/store/queue/grant.js';
import type { MemoryLog } from '../../support/memory_log.js';
import { fixtureFolder, since } from '../names/releases.js';

/** The gzipped JSON file with a release's `RecordedLog`s: those with all kinds of command, or with large batches. */
export function logsFile(version: string, kind: 'command' | 'batch'): string {
  return join(fixtureFolder(version), `${kind}_logs.json.gz`);
}

/** The files of all recorded logs. Release 0.4.0 has none with batches. */
export const STORED_LOGS = since('0.4.0')
  .flatMap((version) =>
    (['command', 'batch'] as const).map((kind) => ({ version, kind, path: logsFile(version, kind) })),
  )
  .filter(({ version, kind }) => version !== '0.4.0' || kind === 'command');

/** The state of a Paxos group after an instance. The bytes are in hexadecimal. */
export interface LogStart {
  readonly instance: number;
  readonly snapshot: string;
  readonly retention: string;
}

/** The log of one Paxos group, from its first instance on or from its `start`. */
export interface RecordedLog {
  readonly name: string;
  /** The state that a restore has produced. No command can produce it. */
  readonly start?: LogStart;
  /** The value of each instance, in hexadecimal. */
  readonly values: readonly string[];
  /** The digest of the release's snapshot after each instance. */
  readonly digests: readonly string[];
  /** Except in the pair simulator's logs: the digest of each instance's results. */
  readonly results?: readonly string[];
}

function shortDigest(data: Buffer | string): string {
  return createHash('sha256').update(data).digest('hex').slice(0, 8);
}

/** A short digest of a state machine's snapshot. */
export function digestOf(machine: StoreStateMachine): string {
  return shortDigest(Buffer.concat(machine.snapshot(0)));
}

/** The present state of a machine, which has applied this instance. */
export function startOf(machine: StoreStateMachine, instance: number): LogStart {
  const hexOf = (parts: readonly Uint8Array[]): string => Buffer.concat(parts).toString('hex');
  return { instance, snapshot: hexOf(machine.snapshot(0)), retention: hexOf(machine.retention(0)) };
}

/** Prepares a new machine for the values of a log, and returns the instance of the first one. */
export function prepareMachine(machine: StoreStateMachine, start: LogStart | undefined): number {
  if (start === undefined) return 1;
  machine.restore(0, Buffer.from(start.snapshot, 'hex'), Buffer.from(start.retention, 'hex'));
  machine.restored(0);
  return start.instance + 1;
}

/** A short digest of what the sends, leases and settlements of a value answer. It ignores the order of properties. */
export function digestOfResults(hex: string, results: readonly unknown[]): string {
  const answers = operationsIn(hex).map(({ operation }, index) => {
    if (operation === 'settle') return results[index];
    if (operation === 'send') {
      const { ids, duplicates } = results[index] as SendResponse;
      return [ids, duplicates];
    }
    if (operation !== 'lease') return null;
    return Array.from(results[index] as Iterable<LeaseGrant>, (grant) => [
      [grant.id, grant.lease, grant.attempt, grant.isolate, grant.first_received_at_ms],
      [grant.instance, grant.offset, grant.length, grant.checksum],
    ]);
  });
  return shortDigest(JSON.stringify(answers));
}

/** The value of an instance with these commands, in hexadecimal. */
export function valueOfCommands(commands: readonly (readonly Uint8Array[])[]): string {
  return Buffer.from(batchValue(ballotFrom(0), commands)).toString('hex');
}

/** The values of the first Paxos group of a log, in hexadecimal. */
export async function valuesOf(log: MemoryLog): Promise<string[]> {
  const values: string[] = [];
  for (let instance = 1; instance <= log.appliedThrough(0); instance += 1)
    values.push(Buffer.from(await log.value(0, instance)).toString('hex'));
  return values;
}

/** Applies the value of an instance, and returns the results of its commands. */
export function applyValue(machine: StoreStateMachine, instance: number, hex: string): readonly unknown[] {
  return machine.apply(0, instance, commandsIn(Buffer.from(hex, 'hex')));
}

/** The field that names the operation of each partition command in a value, and the feature level of that command. */
export function operationsIn(hex: string): { operation: string; level: number }[] {
  return commandsIn(Buffer.from(hex, 'hex')).flatMap(({ bytes }) => {
    const command = decodeCommand(bytes);
    if (command.kind !== CommandKind.partition) return [];
    const { queue_uid: _, queue_id: __, group_id: ___, ...fields } = decode('PartitionCommand', command.body);
    return Object.entries(fields).flatMap(([operation, value]) => (value ? { operation, level: command.level } : []));
  });
}
