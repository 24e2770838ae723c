/** A machine's disk: ext4 in an image file. */
import assert from 'node:assert/strict';
import { readFileSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { inTurns, shell } from './namespace.js';

const SIZE = '1G';
/** EXT4_IOC_SHUTDOWN with NOLOGFLUSH: the file system stops, and writes neither its data nor its journal. */
const SHUT_DOWN = `perl -e 'open(my $d, "<", shift) or die $!; ioctl($d, 0x8004587d, my $f = pack("L", 2)) or die $!' "$1"`;
/** By default, ext4 commits its journal every 5 s, which would hide a missing sync. */
const MOUNT = 'mount -o loop,commit=600 "$1.img" "$1"';

/** A mounted file system. */
export class Disk {
  readonly path: string;
  /** Runs an action while no other one uses the file system, and no power cut has it unmounted. */
  readonly use = inTurns();
  /** Runs an action that fills the disk or needs its free space, while no other such action runs. */
  readonly claimSpace = inTurns();

  private constructor(path: string) {
    this.path = path;
  }

  static async create(path: string, size = SIZE): Promise<Disk> {
    await shell(
      `mkdir "$1"; truncate -s ${size} "$1.img"; mkfs.ext4 -q -m 0 -b 4096 -J size=8 "$1.img"; ${MOUNT}`,
      path,
    );
    return new Disk(path);
  }

  /** Loses every write that was not synced. `kill` must end the processes that have files open. */
  cutPower(kill: () => Promise<void>): Promise<void> {
    return this.use(async () => {
      await shell(SHUT_DOWN, this.path);
      await kill();
      await shell(`umount "$1"; ${MOUNT}`, this.path);
    });
  }

  /** Throws unless a power cut keeps the synced bytes of a file, and loses its later change. */
  async checkPowerCut(): Promise<void> {
    const path = join(this.path, 'control');
    writeFileSync(path, 'synced');
    for (const synced of [path, this.path]) {
      const file = await open(synced);
      await file.sync().finally(() => file.close());
    }
    writeFileSync(path, 'cached', { flag: 'r+' });
    await this.cutPower(async () => undefined);
    assert.equal(readFileSync(path, 'utf8'), 'synced', 'a power cut must lose exactly the unsynced writes');
    rmSync(path);
  }

  /** Takes all free space, as another program on the machine might. */
  fill(): Promise<void> {
    return this.use(async () => {
      const { bavail, bsize } = statfsSync(this.path);
      // If the node has taken some space meanwhile, `fallocate` fails and keeps all that it got.
      await shell('fallocate --length "$2" "$1/filler" || test -s "$1/filler"', this.path, `${bavail * bsize}`);
      // Otherwise the filler would not survive a power cut.
      await shell('sync "$1/filler" "$1"', this.path);
    });
  }

  free(): Promise<void> {
    return this.use(async () => void (await shell('rm -f "$1/filler"; sync "$1"', this.path)));
  }
}
