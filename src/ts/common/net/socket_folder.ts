/** A place for a Unix socket whose own path would be too long. */
import { mkdtemp } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { SOCKET_PATH_BYTES_MAX } from './address.js';

/** Creates a private temporary folder in which the relative path `name` fits a socket. The caller removes it. */
export function createSocketFolder(name: string): Promise<string> {
  const fits = Buffer.byteLength(join(tmpdir(), 'phxqueue-XXXXXX', name)) <= SOCKET_PATH_BYTES_MAX;
  return mkdtemp(join(fits ? tmpdir() : '/tmp', 'phxqueue-'));
}
