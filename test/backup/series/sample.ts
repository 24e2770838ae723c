/** The stored series of version 1. If a test fails, fix the code and leave the files unchanged. */
import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { decrypterFor } from '../../../src/ts/backup/age.js';
import { FolderDestination } from '../../../src/ts/backup/destination/folder.js';
import { listSeries, listSeriesNames, type Series } from '../../../src/ts/backup/series/listing.js';
import type { Archive } from '../../../src/ts/backup/series/objects.js';
import { assert } from '../../../src/ts/errors.js';
import { newClusterId, serveTarget, type Target } from '../../../src/ts/restore/target.js';
import { MemoryDestination } from './fixture.js';

/** Two followers wrote these destinations at the same time. The identity protects nothing but this sample. */
export const SAMPLES = {
  plain: resolve('test/fixtures/series_v1/plain'),
  encrypted: resolve('test/fixtures/series_v1/encrypted'),
  identity: resolve('test/fixtures/series_v1/identity.txt'),
};

/** The messages in `orders` at each mark. The base has a1 and b1. Then a2 and b2 are sent, a1 is acked, and c1 is sent. */
export const UNSETTLED = [2, 3, 4, 3, 4, 4];

/** Resolves to a sample, with its identity and its one series. */
export async function openSample(kind: 'plain' | 'encrypted'): Promise<Archive & { readonly series: Series }> {
  const destination = new FolderDestination(SAMPLES[kind]);
  const [name] = await listSeriesNames(destination);
  assert(name !== undefined, 'the sample has a series');
  const decrypter = decrypterFor(readFileSync(SAMPLES.identity, 'utf8'));
  return { destination, decrypter, series: await listSeries(destination, name) };
}

/**
 * Returns the plain sample as two series. The second continues the first after its third mark, which has a resume
 * point. The objects are in one file, because their names are too long for a checkout on Windows.
 */
export function openContinuedSample(): MemoryDestination {
  const destination = new MemoryDestination();
  const objects: Record<string, string> = JSON.parse(readFileSync('test/fixtures/series_v1/continued.json', 'utf8'));
  for (const [key, base64] of Object.entries(objects)) destination.objects.set(key, Buffer.from(base64, 'base64'));
  return destination;
}

/** Describes a new cluster of one node. */
export function singleNode(data: string): Target {
  return serveTarget({ data, cluster_id: newClusterId(), peers: [], self: null });
}
