/**
 * Scans a whole log and collects its problems. `verify --json` and `inspect --json` print the objects of this file, so
 * their keys and enumerated values must not change.
 *
 * A log consists of segment files and a marks file, which lists the segments and records how far the log is durable.
 * The marks file holds two copies of this data. A full segment ends with a seal record.
 */

import type { LoadedSegment, WalFolder } from '../../replica/wal/wal_folder.js';
import { FORMAT_VERSION, segmentName, segmentOfSpareName } from '../../wal/format/format.js';
import { UNFINISHED_MARKS_NAME } from '../../wal/format/marks.js';
import type { Fault, FaultLocation, ScannedRecord } from '../../wal/format/segment_scan.js';
import type { ProgressLine } from './progress.js';

/** One piece of damage. */
export interface Problem {
  readonly kind: 'corruption' | 'torn tail';
  /** Null, like `offset`, if the problem concerns the log as a whole. */
  readonly segment: number | null;
  readonly offset: number | null;
  /** Null, like `instance`, unless the problem concerns a record with a readable header. */
  readonly group: number | null;
  readonly instance: number | null;
  /** The description. */
  readonly what: string;
}

/** The result of scanning one segment. */
export interface SegmentSummary {
  readonly id: number;
  /** The format version; null if the header is damaged. */
  readonly version: number | null;
  readonly size_bytes: number;
  /** `open` is the newest segment, which takes the appends. `unsealed` is an older segment that lacks its seal. */
  readonly state: 'sealed' | 'open' | 'torn' | 'unsealed';
  /** The offset after the last record. */
  readonly end: number;
  readonly records: number;
  readonly torn_bytes: number;
}

interface LogScan {
  readonly segments: readonly SegmentSummary[];
  readonly problems: readonly Problem[];
  /** Damaged records that a later record with the same key has replaced. They are harmless. */
  readonly repaired: readonly Problem[];
  /** Observations that are not problems. */
  readonly notes: readonly string[];
}

const FAULT_TEXT: Readonly<Record<Fault, string>> = {
  header: 'no readable record header',
  link: "the record does not carry its predecessor's checksum: an earlier record is missing or was replaced",
  length: 'the record extends beyond the end of the file',
  body: 'the body does not match its checksum',
  padding: 'the padding after the body is not zero',
  'no seal': 'the segment ends without a seal: records are missing',
};

/** Reads all segments, oldest first, and calls `onRecord` for each entry record and state record. */
export async function scanLog(
  folder: WalFolder,
  progress: ProgressLine,
  onRecord?: (segment: number, record: ScannedRecord) => void,
): Promise<LogScan> {
  const segments: SegmentSummary[] = [];
  const problems = folderProblems(folder);
  const notes = folderNotes(folder);
  // Maps each key whose latest record is damaged to the location of that record.
  const damaged_keys = new Map<string, string>();
  const { ids } = folder.segments;
  for (const [index, id] of ids.entries()) {
    let records = 0;
    const segment = await folder.scan(id, (record) => {
      records++;
      onRecord?.(id, record);
      if (!record.damaged && damaged_keys.size === 0) return;
      const key = `${record.kind}/${record.group}/${record.instance}`;
      if (record.damaged) damaged_keys.set(key, `${id}/${record.offset}`);
      else damaged_keys.delete(key);
    });
    if (segment === null) {
      notes.push(removedNote(id));
      continue;
    }
    problems.push(...headerProblems(folder, segment));
    if (folder.identity !== null) problems.push(...recordProblems(folder, segment, notes));
    segments.push(summarize(folder, segment, records));
    const { header, bytes } = segment;
    if (header !== null && header.version >= FORMAT_VERSION && header.segment_bytes !== bytes.length) {
      notes.push(`${segmentName(id)} has ${bytes.length} bytes, but was created with ${header.segment_bytes}`);
    }
    progress.advance(index + 1, ids.length, bytes.length);
  }
  progress.clear();
  const unrepaired = new Set(damaged_keys.values());
  const isRepaired = ({ kind, segment, offset, group }: Problem): boolean =>
    kind === 'corruption' && group !== null && !unrepaired.has(`${segment}/${offset}`);
  return {
    segments,
    problems: problems.filter((each) => !isRepaired(each)),
    repaired: problems.filter(isRepaired),
    notes,
  };
}

/** Returns the note for a log that a running process has open. */
export function inUseNote({ holder }: WalFolder): string {
  return `a running process has the log open (${holder}), so the log may change while it is read`;
}

/** Returns the note for a segment that the running process deleted before the tool could read it. */
export function removedNote(id: number): string {
  return `${segmentName(id)} was deleted by the running process before it could be read`;
}

/** Formats a problem as one line. */
export function describeProblem(problem: Problem): string {
  return `${problem.kind}: ${describeLocation(problem)}: ${problem.what}`;
}

/** Formats the known parts of a problem's location. */
export function describeLocation({ segment, offset, group, instance }: Problem): string {
  if (segment === null) return 'log';
  return `segment ${segment} offset ${offset}${group === null ? '' : ` group ${group} instance ${instance}`}`;
}

/** Returns a corruption of a whole segment or, for null, of the log as a whole. */
function corruption(segment: number | null, what: string): Problem {
  return { kind: 'corruption', segment, offset: segment === null ? null : 0, group: null, instance: null, what };
}

function folderProblems(folder: WalFolder): Problem[] {
  const problems = marksProblems(folder).map((text) => corruption(null, text));
  for (const id of folder.segments.missing) {
    problems.push(corruption(id, `${segmentName(id)} is missing, although the marks file lists it`));
  }
  if (folder.identity === null) {
    problems.push(corruption(null, 'no file has a readable log identity, so the records cannot be verified'));
  }
  return problems;
}

/** Checks the marks file. Without it, a missing segment or a truncated log cannot be detected. */
function marksProblems({ marks, headers, identity }: WalFolder): string[] {
  if (marks === null) {
    // A log of format version 1 has no marks file.
    const version = Math.max(0, ...[...headers.values()].map((header) => header?.version ?? FORMAT_VERSION));
    return version < FORMAT_VERSION ? [] : ['the marks file is missing, so lost data cannot be detected'];
  }
  if (marks.newest === null) return ['both copies in the marks file are unreadable, so lost data cannot be detected'];
  const texts = marks.slots.flatMap(({ copy }, index) =>
    copy !== null || marks.may_be_torn ? [] : [`copy ${index} in the marks file is unreadable; the other copy is used`],
  );
  if (marks.newest.lost) texts.push('the marks file was lost earlier, so data may have been lost undetected');
  for (const slot of marks.slots) {
    if (slot.identity === null || identity === null || slot.identity.equals(identity)) continue;
    texts.push(`a copy in the marks file belongs to another log, with identity ${slot.identity.toString('hex')}`);
  }
  return texts;
}

function folderNotes(folder: WalFolder): string[] {
  const { holder, marks, names, segments, headers, identity } = folder;
  const notes = holder === null ? [] : [inUseNote(folder)];
  if (marks?.may_be_torn && marks.slots.some(({ state }) => state === 'unreadable')) {
    notes.push('one copy in the marks file is incomplete, which is normal after a crash; the other copy is used');
  }
  for (const id of segments.removed)
    notes.push(`${segmentName(id)} is no longer part of the log; the store deletes it at startup`);
  if (names.includes(UNFINISHED_MARKS_NAME)) {
    notes.push(`${UNFINISHED_MARKS_NAME} is incomplete; the store deletes it at startup`);
  }
  for (const [name, header] of headers) {
    // A running process may be preparing a spare segment right now.
    if (segmentOfSpareName(name) === null || holder !== null) continue;
    if (header === null) notes.push(`${name} is incomplete; the store deletes it at startup`);
    else if (identity !== null && !header.identity.equals(identity)) notes.push(`${name} belongs to another log`);
  }
  return notes;
}

function headerProblems(folder: WalFolder, { id, header }: LoadedSegment): Problem[] {
  if (header === null) return [corruption(id, 'the header of the segment is damaged')];
  if (header.segment !== id) {
    return [corruption(id, `the header belongs to segment ${header.segment}: the file was swapped or renamed`)];
  }
  if (folder.identity === null || header.identity.equals(folder.identity)) return [];
  return [corruption(id, `the segment belongs to another log, with identity ${header.identity.toString('hex')}`)];
}

/**
 * While a process has the log open, an incomplete tail is a write in flight. It is then added to `notes` and is not a
 * problem.
 */
function recordProblems(folder: WalFolder, { id, scan }: LoadedSegment, notes: string[]): Problem[] {
  const problems = scan.corrupt.map((location) => problemAt('corruption', location, FAULT_TEXT[location.fault]));
  if (scan.torn_bytes === 0 || scan.torn === null) return problems;
  if (folder.holder !== null) {
    notes.push(`segment ${id} offset ${scan.end}: the running process is still writing here`);
    return problems;
  }
  const { fault, offset } = scan.torn;
  const where = offset === scan.end ? '' : ` at offset ${offset}`;
  const text = `${scan.torn_bytes} bytes of an append that was never finished (${FAULT_TEXT[fault]}${where})`;
  return [...problems, problemAt('torn tail', { ...scan.torn, offset: scan.end }, text)];
}

function problemAt(kind: Problem['kind'], { segment, offset, group, instance }: FaultLocation, what: string): Problem {
  return { kind, segment, offset, group, instance, what };
}

function summarize(folder: WalFolder, { id, header, bytes, scan }: LoadedSegment, records: number): SegmentSummary {
  const { end, torn_bytes } = scan;
  const unsealed_state = torn_bytes > 0 ? 'torn' : id === folder.newest_segment ? 'open' : 'unsealed';
  const state = scan.sealed ? 'sealed' : unsealed_state;
  return { id, version: header?.version ?? null, size_bytes: bytes.length, state, end, records, torn_bytes };
}
