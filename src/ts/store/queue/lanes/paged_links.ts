import type { Links } from './key_chains.js';

const PAGE_POSITIONS = 256;
const LINKS = 2;
/** The estimated memory of a page. */
const PAGE_BYTES = 4 * LINKS * PAGE_POSITIONS + 250;

interface Page {
  /** The distance to each linked position. It becomes a Float64Array once one needs more than 32 bits. */
  distances: Int32Array | Float64Array;
  /** The number of distances that are not 0. */
  count: number;
}

/** Stores links apart from the message table. Only the pages that have a link exist. */
export class PagedLinks implements Links {
  readonly #pages = new Map<number, Page>();
  /** Without it, a nearly empty backlog would allocate a page for every other message. */
  #spare: Page | undefined;

  get memory_bytes(): number {
    return this.#pages.size * PAGE_BYTES;
  }

  link(position: number, link: number): number {
    const distance = this.#pages.get(pageOf(position))?.distances[indexOf(position, link)] ?? 0;
    return distance === 0 ? 0 : position + distance;
  }

  setLink(position: number, link: number, target: number): void {
    const number = pageOf(position);
    const page = this.#pages.get(number) ?? this.#addPage(number);
    const at = indexOf(position, link);
    const distance = target === 0 ? 0 : target - position;
    if (distance !== (distance | 0) && page.distances instanceof Int32Array)
      page.distances = new Float64Array(page.distances);
    page.count += Number(distance !== 0) - Number(page.distances[at] !== 0);
    page.distances[at] = distance;
    if (page.count > 0) return;
    this.#pages.delete(number);
    this.#spare = page;
  }

  #addPage(number: number): Page {
    const page = this.#spare ?? { distances: new Int32Array(LINKS * PAGE_POSITIONS), count: 0 };
    this.#spare = undefined;
    this.#pages.set(number, page);
    return page;
  }
}

function pageOf(position: number): number {
  return Math.floor(position / PAGE_POSITIONS);
}

function indexOf(position: number, link: number): number {
  return (position - pageOf(position) * PAGE_POSITIONS) * LINKS + link;
}
