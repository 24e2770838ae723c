import { assert } from '../../../errors.js';
import { commandsIn } from '../../../paxos/driver/recovery.js';
import type { Command } from '../../../paxos/replicated_log.js';
import { CommandKind, decodeCommand } from '../../host/state/command.js';

/**
 * Looks up when items were appended, by the clock of the replica that proposed them. The time is in the ADD command
 * that holds the item. Call `of` in log order: it parses each Paxos value (a batch of commands) once, and resumes at
 * the command that held the previous item.
 */
export class AppendTimes {
  #value: Uint8Array | null = null;
  #commands: readonly Command[] = [];
  #at = 0;

  /** Returns the append time, in milliseconds since 1970, of the item that begins at `offset` of `value`. */
  of(value: Uint8Array, offset: number): number {
    if (value !== this.#value) {
      this.#value = value;
      this.#commands = commandsIn(value);
      this.#at = 0;
    }
    while (offset >= endOf(this.#commands[this.#at])) this.#at += 1;
    const found = this.#commands[this.#at];
    assert(found !== undefined && offset >= found.offset, 'an item lies within a command of its value');
    const command = decodeCommand(found.bytes);
    assert(command.kind === CommandKind.add, 'an item lies within an ADD');
    return command.timestamp_ms;
  }
}

function endOf(command: Command | undefined): number {
  return command === undefined ? Number.POSITIVE_INFINITY : command.offset + command.bytes.length;
}
