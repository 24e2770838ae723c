/**
 * The section "left_out" of a checkpoint's retention record, which lists the items that a replica still keeps:
 *
 *   items u32 | items x (instance u64, offset in its value u32), ascending
 */
import { SectionReader, SectionWriter } from '../../shared/sections.js';

const ITEM_BYTES = 12;

/**
 * The locations of duplicate items, which are in the log but were not appended to a queue. Rebuilding the indexes from
 * the log must skip them. The set covers only the retained log, which bounds its size.
 */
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

  /** Removes the entries before `first_instance`. */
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

  /** Decodes the section, which may be absent. Throws LOG_CORRUPT. */
  static decode(section: Uint8Array | undefined): SkippedItems {
    const skipped = new SkippedItems();
    if (section === undefined) return skipped;
    const reader = new SectionReader(section, 'retention');
    for (let left = reader.u32(); left > 0; left -= 1) skipped.add(reader.u64(), reader.u32());
    reader.end();
    return skipped;
  }
}
