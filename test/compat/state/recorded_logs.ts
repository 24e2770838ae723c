/** The format of the Paxos logs that release 0.4.0 recorded, and their replay. */
import { createHash } from 'node:crypto';
import { join } from 'node:path';
import { commandsIn } from '../../../src/ts/paxos/driver/recovery.js';
import { decode } from '../../../src/ts/protocol/messages.js';
import { CommandKind, decodeCommand } from '../../../src/ts/store/state/command.js';
import type { StoreStateMachine } from '../../../src/ts/store/state/state_machine.js';
import { fixtureFolder } from '../names/releases.js';

/** The gzipped JSON file with a list of `RecordedLog`s. */
export const LOGS_FILE = join(fixtureFolder('0.4.0'), 'command_logs.json.gz');

/** The log of one Paxos group, from its first instance on. */
export interface RecordedLog {
  readonly name: string;
  /** The value of each instance, in hexadecimal. */
  readonly values: readonly string[];
  /** The digest of the release's snapshot after each instance. */
  readonly digests: readonly string[];
}

/** A short digest of a state machine's snapshot. */
export function digestOf(machine: StoreStateMachine): string {
  const snapshot = Buffer.concat(machine.snapshot(0));
  return createHash('sha256').update(snapshot).digest('hex').slice(0, 8);
}

/** Applies the value of an instance. */
export function applyValue(machine: StoreStateMachine, instance: number, hex: string): void {
  machine.apply(0, instance, commandsIn(Buffer.from(hex, 'hex')));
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
