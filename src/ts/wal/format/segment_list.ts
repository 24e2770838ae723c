/**
 * Determines the segments of a log from its file names and its marks file, which lists the segments and records how far
 * the log is durable.
 */
import { segmentOfName } from './format.js';
import type { MarksRecord } from './marks.js';

/** The segment ids of a log folder, by status. */
export interface SegmentList {
  /** Segments of the log whose files exist, ascending. */
  readonly ids: readonly number[];
  /** Files left over from an interrupted removal. They are not part of the log. */
  readonly removed: readonly number[];
  /** Segments that the marks file lists but whose files do not exist. */
  readonly missing: readonly number[];
}

/** Compares the file names in a log folder with the segments that the marks file lists. */
export function listSegments(names: readonly string[], record: MarksRecord | null): SegmentList {
  const found = names.map(segmentOfName).filter((id) => id !== null);
  const listed = new Set(record?.segments ?? []);
  const highest = record?.segments.at(-1) ?? 0;
  const isRemoved = (id: number): boolean => id < highest && !listed.has(id);
  const present = new Set(found);
  return {
    ids: found.filter((id) => !isRemoved(id)).sort((a, b) => a - b),
    removed: found.filter(isRemoved),
    missing: [...listed].filter((id) => !present.has(id)),
  };
}

/** The offset before which segment `id` is known to be durable. Infinite if the whole segment is. */
export function durableEnd(id: number, ids: readonly number[], record: MarksRecord | null): number {
  const durable = record?.durable ?? { segment: 0, offset: 0 };
  if (id !== ids.at(-1) || durable.segment > id) return Number.POSITIVE_INFINITY;
  return durable.segment === id ? durable.offset : 0;
}
