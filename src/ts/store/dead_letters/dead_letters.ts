/** The dead letters of all Paxos groups of a store. A letter's id in the store is number · NGroup + group: ids of a group ascend. */
import { assert } from '../../errors.js';
import { BURY_KIND, type BuryCommand, type DropCommand } from './command.js';
import { GroupLetters } from './state.js';

/** See the head of this file. */
export class DeadLetters {
  readonly #groups: GroupLetters[];

  constructor(groups: number) {
    this.#groups = Array.from({ length: groups }, () => new GroupLetters());
  }

  get count(): number {
    return this.#groups.reduce((sum, letters) => sum + letters.count, 0);
  }

  /** Memory that the letters take, about. */
  get bytes(): number {
    return this.#groups.reduce((sum, letters) => sum + letters.bytes, 0);
  }

  of(group: number): GroupLetters {
    const letters = this.#groups[group];
    assert(letters !== undefined, 'the group exists');
    return letters;
  }

  restore(group: number, letters: GroupLetters): void {
    this.#groups[group] = letters;
  }

  apply(group: number, command: BuryCommand | DropCommand): void {
    const letters = this.of(group);
    if (command.kind === BURY_KIND) for (const letter of command.letters) letters.bury(letter, command.time_ms);
    else for (const number of command.letter_ids) letters.drop(number);
  }

  idOf(group: number, number: number): number {
    return number * this.#groups.length + group;
  }

  /** The Paxos group of a letter, and its number there. */
  placeOf(letter_id: number): { readonly group: number; readonly number: number } {
    const group = letter_id % this.#groups.length;
    return { group, number: (letter_id - group) / this.#groups.length };
  }
}
