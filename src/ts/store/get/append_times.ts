/** When items were appended, by the clock of the store that proposed them: the value that holds an item says it. */
import { assert } from '../../errors.js';
import { commandsIn } from '../../paxos/driver/recovery.js';
import type { Command } from '../../paxos/replicated_log.js';
import { CommandKind, decodeCommand } from '../state/command.js';

/** Looks items up in ascending order of their places, value by value; each value is taken apart once. */
export class AppendTimes {
  #value: Uint8Array | null = null;
  #commands: readonly Command[] = [];
  #at = 0;

  /** Milliseconds since 1970. The item's bytes begin at `offset` of `value`. */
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
