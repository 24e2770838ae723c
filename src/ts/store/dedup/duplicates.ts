/**
 * Where in the log items lie that were not added, because they were there already: whoever finds the items of a Paxos group again
 * in its log has to leave them out. In a checkpoint's retention it is the section "left_out":
 *
 *   items u32 | items x (instance u64, offset in its value u32), ascending
 */
import { SectionReader, SectionWriter } from '../queue/sections.js';

const ITEM_BYTES = 12;

/** See the head of this file. Bounded as the index is: by what the log keeps. */
export class SkippedItems {
  /** Offsets by instance, both ascending. */
  readonly #offsets = new Map<number, Set<number>>();

  add(instance: number, offset: number): void {
    const offsets = this.#offsets.get(instance);
    if (offsets === undefined) this.#offsets.set(instance, new Set([offset]));
    else offsets.add(offset);
  }

  has(instance: number, offset: number): boolean {
    return this.#offsets.get(instance)?.has(offset) === true;
  }

  /** Forgets what lies before an instance. */
  trim(first_instance: number): void {
    for (const instance of this.#offsets.keys()) {
      if (instance >= first_instance) return;
      this.#offsets.delete(instance);
    }
  }

  encode(): Uint8Array {
    if (this.#offsets.size === 0) return new Uint8Array(0);
    const writer = new SectionWriter(4).counted();
    let items = 0;
    for (const [instance, offsets] of this.#offsets) {
      writer.reserve(offsets.size * ITEM_BYTES);
      for (const offset of offsets) writer.u64(instance).u32(offset);
      items += offsets.size;
    }
    return writer.finish(items);
  }

  /** Throws LOG_CORRUPT. */
  static decode(section: Uint8Array | undefined): SkippedItems {
    const left_out = new SkippedItems();
    if (section === undefined) return left_out;
    const reader = new SectionReader(section, 'retention');
    for (let left = reader.u32(); left > 0; left -= 1) left_out.add(reader.u64(), reader.u32());
    reader.end();
    return left_out;
  }
}
