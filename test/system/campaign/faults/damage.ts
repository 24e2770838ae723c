/** Damage to the files of one node. */
import { closeSync, openSync, readdirSync, readSync, rmSync, statSync, truncateSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import type { Random } from '../../../support/random.js';
import type { Fault, Scene } from './fault.js';

const BLOCK_BYTES = 4_096;

/** Damages a file, which has data in its first `used_bytes`, and returns a description. */
type Damage = (path: string, used_bytes: number, random: Random) => string;

const flipBits: Damage = (path, used_bytes, random) => {
  const file = openSync(path, 'r+');
  // The log corrects one bit from its checksum, but not several in one record.
  const bytes = Buffer.alloc(Math.min(random.pick([1, 1, 8]), used_bytes));
  const at = random.integer(0, used_bytes - bytes.length);
  readSync(file, bytes, 0, bytes.length, at);
  const flipped = bytes.map((byte) => byte ^ (1 << random.integer(0, 7)));
  writeSync(file, flipped, 0, bytes.length, at);
  closeSync(file);
  return `${bytes.length} bits from byte ${at}`;
};

const truncate: Damage = (path, used_bytes, random) => {
  const size = random.chance(0.2) ? 0 : random.integer(0, used_bytes - 1);
  truncateSync(path, size);
  return `to ${size} bytes`;
};

/** A segment is preallocated, and damage to its zeros would prove nothing. */
function usedBytes(path: string): number {
  const { size } = statSync(path);
  if (!path.endsWith('.seg')) return size;
  const file = openSync(path, 'r');
  const block = Buffer.alloc(BLOCK_BYTES);
  let [used, unused] = [0, size / BLOCK_BYTES];
  while (unused - used > 1) {
    const middle = Math.floor((used + unused) / 2);
    readSync(file, block, 0, BLOCK_BYTES, middle * BLOCK_BYTES);
    if (block.some((byte) => byte !== 0)) used = middle;
    else unused = middle;
  }
  closeSync(file);
  return Math.min(size, unused * BLOCK_BYTES);
}

function damageFile({ victim, random, note }: Scene, damage: Damage, segment_share: number): void {
  const { data } = victim.process;
  const names = readdirSync(data, { recursive: true, encoding: 'utf8' }).filter((name) => {
    const stats = statSync(join(data, name));
    return stats.isFile() && stats.size > 0 && !/^reserve$|\.(?:new|old)$/.test(name);
  });
  const wants_segment = random.chance(segment_share);
  const name = random.pick(names.filter((each) => each.endsWith('.seg') === wants_segment).sort());
  const path = join(data, name);
  note(`${name}: ${damage(path, usedBytes(path), random)}`);
}

/** Kills the node, changes its folder and starts it. Afterwards it deletes a quarantined log, as the manual says. */
async function restartAfter({ store, victim }: Scene, change: () => void): Promise<void> {
  const { data } = victim.process;
  // A node that must write its folder again exits if its disk is full.
  await victim.disk.claimSpace(async () => {
    await victim.end('SIGKILL');
    await victim.disk.use(async () => change());
    await store.start([victim]);
  });
  for (const name of readdirSync(data)) {
    if (name.startsWith('log.damaged-')) rmSync(join(data, name), { recursive: true });
  }
}

/** The faults that destroy stored bytes. */
export const DAMAGE: readonly Fault[] = [
  {
    kind: 'flipped bits',
    weight: 4,
    needs_sound_store: true,
    inject: (scene) => restartAfter(scene, () => damageFile(scene, flipBits, 0.7)),
  },
  {
    kind: 'truncated file',
    weight: 3,
    needs_sound_store: true,
    inject: (scene) => restartAfter(scene, () => damageFile(scene, truncate, 0.5)),
  },
  {
    kind: 'lost disk',
    weight: 1,
    needs_sound_store: true,
    inject: (scene) => restartAfter(scene, () => rmSync(scene.victim.process.data, { recursive: true })),
  },
];
