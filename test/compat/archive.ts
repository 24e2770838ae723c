/**
 * Stores data folders as gzipped JSON. Log segments are preallocated, so only blocks that are not all zeros are kept.
 */
import { mkdir, open, readdir, readFile, stat, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { gunzipSync, gzipSync } from 'node:zlib';

const BLOCK_BYTES = 512;

interface ArchivedFile {
  readonly path: string;
  readonly size: number;
  /** The offset and the bytes of each block. The bytes are in hexadecimal, which compresses better than base64. */
  readonly blocks: [number, string][];
}

/** Writes the regular files of some subfolders of `root` to an archive. */
export async function pack(root: string, folders: readonly string[], archive: string): Promise<void> {
  const files: ArchivedFile[] = [];
  const zeros = Buffer.alloc(BLOCK_BYTES);
  for (const folder of folders) {
    for (const name of (await readdir(join(root, folder), { recursive: true })).sort()) {
      const path = join(folder, name);
      if (!(await stat(join(root, path))).isFile()) continue;
      const bytes = await readFile(join(root, path));
      const blocks: [number, string][] = [];
      for (let offset = 0; offset < bytes.length; offset += BLOCK_BYTES) {
        const block = bytes.subarray(offset, offset + BLOCK_BYTES);
        if (!block.equals(zeros)) blocks.push([offset, block.toString('hex')]);
      }
      files.push({ path, size: bytes.length, blocks });
    }
  }
  await writeFile(archive, gzipSync(JSON.stringify(files), { level: 9 }));
}

/** Restores the files of an archive under `root`, byte for byte. */
export async function unpack(archive: string, root: string): Promise<void> {
  const files: ArchivedFile[] = JSON.parse(gunzipSync(await readFile(archive)).toString());
  for (const { path, size, blocks } of files) {
    await mkdir(dirname(join(root, path)), { recursive: true });
    const file = await open(join(root, path), 'w');
    try {
      await file.truncate(size);
      for (const [offset, hex] of blocks) await file.write(hex, offset, 'hex');
    } finally {
      await file.close();
    }
  }
}
