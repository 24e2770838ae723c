/** Damages a store's log in ways that the log always detects and that no checksum can correct. */
import { open, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type Identity, logIdentity } from '../../src/ts/paxos/bootstrap/identity.js';
import { NODE_GROUP } from '../../src/ts/paxos/bootstrap/node_records.js';
import { shadowGroupOf } from '../../src/ts/paxos/checkpoint/format.js';
import { RecordKind } from '../../src/ts/wal/engine.js';
import {
  RECORD_HEADER_BYTES,
  SEGMENT_HEADER_BYTES,
  segmentName,
  segmentOfName,
  segmentSeed,
} from '../../src/ts/wal/format/format.js';
import { MARKS_NAME } from '../../src/ts/wal/format/marks.js';
import { type ScannedRecord, scanSegment } from '../../src/ts/wal/format/segment_scan.js';

/**
 * The parts of a log that `rot` can damage. A node record holds state of the whole replica, not of one Paxos group. The
 * high-water marks are the log's marks file, which records how far the log was durably written.
 */
export const ROTS = [
  'an entry',
  'a promise',
  'a node record',
  'the header of a record',
  'the start of a segment',
  'the high-water marks',
  'a missing segment',
  'a checkpoint',
] as const;
export type Rot = (typeof ROTS)[number];

const GROUP = 0;

interface LocatedRecord extends ScannedRecord {
  readonly segment: number;
}

/** Damages one part of a stopped store's log. Throws if the log has no such part. */
export async function rot(folder: string, identity: Identity, damage: Rot): Promise<void> {
  switch (damage) {
    case 'an entry':
      return rotRecord(folder, identity, ({ kind, group }) => kind === RecordKind.entry && group === GROUP);
    case 'a promise':
      return rotRecord(folder, identity, ({ kind, group, instance }) => {
        return kind === RecordKind.state && group === GROUP && instance === 0;
      });
    case 'a node record':
      return rotRecord(folder, identity, ({ group, instance }) => group === NODE_GROUP && instance === 0);
    case 'a checkpoint':
      return rotRecord(folder, identity, ({ group }) => group === shadowGroupOf(GROUP));
    case 'the header of a record':
      return rotRecord(folder, identity, ({ group }) => group === GROUP, 0);
    case 'the start of a segment':
      return overwrite(
        join(folder, segmentName(await firstSegment(folder))),
        0,
        Buffer.alloc(2 * SEGMENT_HEADER_BYTES),
      );
    case 'a missing segment':
      return rm(join(folder, segmentName(await firstSegment(folder))));
    case 'the high-water marks': {
      const path = join(folder, MARKS_NAME);
      return writeFile(
        path,
        (await readFile(path)).map((byte) => byte ^ 1),
      );
    }
  }
}

/**
 * Flips the bits of `mask` in one byte of a file. A checksum cannot correct the default, two bits. A second call undoes
 * the first.
 */
export async function flip(path: string, at: number, mask = 0b11): Promise<void> {
  const file = await open(path, 'r');
  const { buffer } = await file.read(Buffer.alloc(1), 0, 1, at).finally(() => file.close());
  await overwrite(path, at, Buffer.of(buffer.readUInt8() ^ mask));
}

/** Writes in place, so that a running store sees the bytes. */
export async function overwrite(path: string, at: number, bytes: Uint8Array): Promise<void> {
  const file = await open(path, 'r+');
  await file.write(bytes, 0, bytes.length, at).finally(() => file.close());
}

/** Returns the file and the body offset of the newest record that matches. */
export async function findRecord(
  folder: string,
  identity: Identity,
  matches: (record: ScannedRecord) => boolean,
): Promise<{ path: string; at: number }> {
  const found = (await recordsIn(folder, identity)).filter(matches).at(-1);
  if (found === undefined) throw new Error('the log has no such record');
  return { path: join(folder, segmentName(found.segment)), at: found.offset + RECORD_HEADER_BYTES };
}

async function rotRecord(
  folder: string,
  identity: Identity,
  matches: (record: ScannedRecord) => boolean,
  at = RECORD_HEADER_BYTES,
): Promise<void> {
  const found = await findRecord(folder, identity, matches);
  await flip(found.path, found.at - RECORD_HEADER_BYTES + at);
}

async function segmentsIn(folder: string): Promise<number[]> {
  const ids = (await readdir(folder)).map(segmentOfName).filter((id) => id !== null);
  return ids.sort((a, b) => a - b);
}

async function firstSegment(folder: string): Promise<number> {
  const [first] = await segmentsIn(folder);
  if (first === undefined) throw new Error('the log has no segment');
  return first;
}

async function recordsIn(folder: string, identity: Identity): Promise<LocatedRecord[]> {
  const records: LocatedRecord[] = [];
  for (const segment of await segmentsIn(folder)) {
    const bytes = await readFile(join(folder, segmentName(segment)));
    const seed = segmentSeed(logIdentity(identity), segment);
    scanSegment(bytes, segment, seed, Number.POSITIVE_INFINITY, (record) => records.push({ ...record, segment }));
  }
  return records;
}
