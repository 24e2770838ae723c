/**
 * An in-memory disk for crash tests, which distinguishes durable data from pending data. Its fault model:
 *
 * - A write is pending until a sync of its file, started after the write, has returned.
 * - A creation, rename or removal is pending until a sync of the folder, started after it, has returned. A file sync
 *   makes no name durable, and a folder sync makes no data durable.
 * - A power cut keeps any subset of the pending operations. Each 512-byte sector of a kept write is either new or old.
 *   If the write grew the file, the file has either its old length or its new one, padded with zeros.
 * - A name change is atomic. A rename that is kept removes the file's previous name, whichever that was.
 * - A process kill loses nothing: pending data stays readable and pending.
 * - A failed sync leaves its writes pending forever, like pages that the kernel has marked clean.
 *
 * Not modelled: a sector that is torn internally or damaged by a neighbouring write, bit rot (bit_rot.test.ts), a sync
 * that falsely reports success, truncation of an existing file (the engine never does that), and loss of the folder.
 */
import { assert } from '../../src/ts/errors.js';

/** The unit of atomic writes. */
export const SECTOR_BYTES = 512;

/** A write that is not durable. */
export interface PendingWrite {
  readonly position: number;
  readonly bytes: Buffer;
  /** A sync of this write has failed, so no later sync makes it durable. */
  doomed: boolean;
}

/** A creation, rename or removal that is not durable. */
export interface PendingName {
  readonly change: 'create' | 'rename' | 'unlink';
  readonly inode: Inode;
  /** The file's new name, or null for a removal. */
  readonly name: string | null;
}

/** A file's content, independent of its name. Durable bytes are copy-on-write, so that crash images can share them. */
export class Inode {
  pending: PendingWrite[] = [];
  private synced: Buffer;
  /** `synced` may be referenced elsewhere and must be copied before it is modified. */
  private shared = true;
  /** The content that reads see. It aliases the durable bytes until the first write. */
  private cache: Buffer;

  constructor(durable: Buffer) {
    this.synced = durable;
    this.cache = durable;
  }

  get durable(): Buffer {
    this.shared = true;
    return this.synced;
  }

  static copy(durable: Buffer, pending: readonly PendingWrite[]): Inode {
    const inode = new Inode(durable);
    for (const { bytes, position } of pending) inode.write(bytes, position);
    inode.pending = pending.map((write) => ({ ...write }));
    return inode;
  }

  get size(): number {
    return this.cache.length;
  }

  read(target: Uint8Array, position: number): number {
    const bytes = this.cache.subarray(position, position + target.length);
    target.set(bytes);
    return bytes.length;
  }

  write(bytes: Buffer, position: number): void {
    this.cache = overlay(this.cache, this.cache === this.synced, bytes, position);
    this.pending.push({ position, bytes, doomed: false });
  }

  /** Makes these writes durable. */
  settle(writes: ReadonlySet<PendingWrite>): void {
    const completed = this.pending.filter((write) => writes.has(write));
    if (completed.length === 0) return;
    this.pending = this.pending.filter((write) => !writes.has(write));
    for (const { bytes, position } of completed) {
      this.synced = overlay(this.synced, this.shared, bytes, position);
      this.shared = false;
    }
    for (const write of completed)
      this.pending = this.pending.flatMap((each) => (each.doomed ? outside(each, write) : [each]));
  }

  /** Returns a copy of the content that reads see. */
  bytes(): Buffer {
    return Buffer.from(this.cache);
  }
}

/** Returns the parts of a write whose sync failed that the durable write `newer` has not overwritten. */
function outside({ position, bytes }: PendingWrite, newer: PendingWrite): PendingWrite[] {
  const before = bytes.subarray(0, Math.max(0, newer.position - position));
  const after = bytes.subarray(Math.max(0, newer.position + newer.bytes.length - position));
  const pieces =
    before.length === bytes.length
      ? [{ position, bytes }]
      : [
          { position, bytes: before },
          { position: position + bytes.length - after.length, bytes: after },
        ];
  return pieces.filter((piece) => piece.bytes.length > 0).map((piece) => ({ doomed: true, ...piece }));
}

/** Writes `bytes` into `target` at `position`. Returns a copy if `target` is shared or too short. */
function overlay(target: Buffer, shared: boolean, bytes: Uint8Array, position: number): Buffer {
  const end = position + bytes.length;
  let result = target;
  if (shared || end > target.length) {
    result = Buffer.alloc(Math.max(target.length, end));
    target.copy(result);
  }
  result.set(bytes, position);
  return result;
}

/** A snapshot of the disk. `names` holds the durable names. */
export interface DiskState {
  readonly names: ReadonlyMap<string, Inode>;
  readonly pending_names: readonly PendingName[];
  readonly files: readonly FileState[];
}

/** A snapshot of one file. */
export interface FileState {
  readonly inode: Inode;
  readonly durable: Buffer;
  readonly pending: readonly PendingWrite[];
}

/** A simulated disk with a single folder. */
export class SimDisk {
  /** Incremented whenever the possible outcomes of a crash change. */
  version = 0;
  /** Names as a process sees them. */
  private readonly names: Map<string, Inode>;
  private durable_names: Map<string, Inode>;
  private pending_names: PendingName[] = [];
  /** All files that a crash image may contain, including those whose removal is pending. */
  private readonly inodes = new Set<Inode>();

  /** Creates a disk with these files, all durable. */
  constructor(files: ReadonlyMap<string, Buffer> = new Map()) {
    this.names = new Map([...files].map(([name, bytes]) => [name, new Inode(bytes)]));
    this.durable_names = new Map(this.names);
    for (const inode of this.names.values()) this.inodes.add(inode);
  }

  /** Returns the disk after a process kill: all data is visible, and pending operations are still pending. */
  static killed({ names, pending_names, files }: DiskState): SimDisk {
    const disk = new SimDisk();
    const copies = new Map(files.map(({ inode, durable, pending }) => [inode, Inode.copy(durable, pending)]));
    const copyOf = (inode: Inode): Inode => copies.get(inode) ?? inode;
    disk.durable_names = new Map([...names].map(([name, inode]) => [name, copyOf(inode)]));
    disk.pending_names = pending_names.map((change) => ({ ...change, inode: copyOf(change.inode) }));
    for (const inode of copies.values()) disk.inodes.add(inode);
    for (const [name, inode] of applyNames(disk.durable_names, disk.pending_names)) disk.names.set(name, inode);
    return disk;
  }

  list(): string[] {
    return [...this.names.keys()];
  }

  find(name: string): Inode | null {
    return this.names.get(name) ?? null;
  }

  nameOf(inode: Inode): string | null {
    for (const [name, other] of this.names) if (other === inode) return name;
    return null;
  }

  create(name: string): Inode {
    assert(!this.names.has(name), `${name} is new, because truncation is not modelled`);
    const inode = new Inode(Buffer.alloc(0));
    this.inodes.add(inode);
    this.names.set(name, inode);
    this.change({ change: 'create', inode, name });
    return inode;
  }

  rename(from: string, to: string): void {
    const inode = this.names.get(from);
    assert(inode !== undefined, `${from} exists before its rename`);
    this.names.delete(from);
    this.names.set(to, inode);
    this.change({ change: 'rename', inode, name: to });
  }

  unlink(name: string): void {
    const inode = this.names.get(name);
    assert(inode !== undefined, `${name} exists before its removal`);
    this.names.delete(name);
    this.change({ change: 'unlink', inode, name: null });
  }

  write(inode: Inode, bytes: Buffer, position: number): void {
    inode.write(bytes, position);
    this.version++;
  }

  /** Starts a file sync, which the returned functions complete. Writes made in between are not covered. */
  beginSync(inode: Inode): { succeed: () => void; fail: () => void } {
    const covered = inode.pending.filter((write) => !write.doomed);
    return {
      succeed: () => {
        inode.settle(new Set(covered));
        this.version++;
      },
      fail: () => {
        for (const write of covered) write.doomed = true;
      },
    };
  }

  /** Starts a folder sync, which the returned function completes. */
  beginSyncFolder(): () => void {
    const covered = new Set(this.pending_names);
    return () => {
      this.durable_names = applyNames(
        this.durable_names,
        this.pending_names.filter((change) => covered.has(change)),
      );
      this.pending_names = this.pending_names.filter((change) => !covered.has(change));
      this.forgetRemoved();
      this.version++;
    };
  }

  state(): DiskState {
    const files: FileState[] = [];
    for (const inode of this.inodes) {
      files.push({ inode, durable: inode.durable, pending: [...inode.pending] });
    }
    return { names: this.durable_names, pending_names: [...this.pending_names], files };
  }

  /** All files as a process sees them. */
  visible(): Map<string, Buffer> {
    return new Map([...this.names].map(([name, inode]) => [name, inode.bytes()]));
  }

  /** Drops the files whose removal is durable. */
  private forgetRemoved(): void {
    const named = new Set([...this.names.values(), ...this.durable_names.values()]);
    for (const { inode } of this.pending_names) named.add(inode);
    for (const inode of this.inodes) if (!named.has(inode)) this.inodes.delete(inode);
  }

  private change(change: PendingName): void {
    this.pending_names.push(change);
    this.version++;
  }
}

/** Applies name changes in order, and returns the resulting names. */
export function applyNames(names: ReadonlyMap<string, Inode>, changes: readonly PendingName[]): Map<string, Inode> {
  const result = new Map(names);
  for (const { inode, name } of changes) {
    for (const [old, other] of result) if (other === inode) result.delete(old);
    if (name !== null) result.set(name, inode);
  }
  return result;
}
