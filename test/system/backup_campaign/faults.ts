/** What goes wrong in the backup campaign. To add a fault, add a row to `FAULTS`. */
import { renameSync, writeFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import type { S3Server } from '../../../harness/s3_server.js';
import type { ServeCluster, ServeProcess } from '../../../harness/serve_cluster.js';
import type { Random } from '../../support/random.js';
import type { FollowerProcess } from '../backup/follower_process.js';
import type { Disk } from '../campaign/machines/disk.js';

/** What a fault works with. */
export interface Targets {
  readonly cluster: ServeCluster;
  readonly follower: FollowerProcess;
  readonly bucket: S3Server;
  /** The file system of the S3 server. */
  readonly disk: Disk;
  /** The file from which the follower reads its key of the bucket. */
  readonly credentials_file: string;
  readonly random: Random;
}

/** Ends a fault. */
export type Repair = () => unknown;

/** One kind of fault. Faults of different parts can overlap. */
export interface Fault {
  readonly part: 'bucket' | 'nodes' | 'follower';
  /** Set if the bucket neither stores nor lists objects during the fault. */
  readonly silences_bucket?: true;
  begin(targets: Targets): Promise<Repair>;
}

/** The longest life of a follower that is killed again, which is about the time of its start and its base. */
const SHORT_LIFE_MS_MAX = 3_000;

/** The faults, by their names. A follower starts only if the others work, so the repairs follow this order. */
export const FAULTS: Readonly<Record<string, Fault>> = {
  'killed bucket': {
    part: 'bucket',
    silences_bucket: true,
    async begin({ bucket }) {
      await bucket.kill();
      return () => bucket.restart();
    },
  },
  'stalled bucket': {
    part: 'bucket',
    silences_bucket: true,
    async begin({ bucket }) {
      bucket.stall();
      return () => bucket.resume();
    },
  },
  'full bucket': {
    part: 'bucket',
    async begin({ disk }) {
      await disk.fill();
      return () => disk.free();
    },
  },
  'rotated key': {
    part: 'bucket',
    async begin({ bucket, credentials_file }) {
      await bucket.rotate('follower');
      return () => writeCredentials(bucket, credentials_file);
    },
  },
  'killed node': { part: 'nodes', begin: ({ cluster, random }) => killNodes([random.pick(cluster.nodes)]) },
  'stalled node': { part: 'nodes', begin: ({ cluster, random }) => stall(random.pick(cluster.nodes)) },
  'killed cluster': { part: 'nodes', begin: ({ cluster }) => killNodes(cluster.nodes) },
  'stalled follower': { part: 'follower', begin: ({ follower }) => stall(follower) },
  'restarted follower': {
    part: 'follower',
    async begin({ follower }) {
      await follower.kill('SIGTERM');
      return () => follower.start();
    },
  },
  'killed follower': {
    part: 'follower',
    async begin({ follower, random }) {
      await follower.kill();
      return async () => {
        follower.start();
        await delay(random.integer(0, SHORT_LIFE_MS_MAX));
        await follower.kill();
        follower.start();
      };
    },
  },
};

/** Returns the faults of one round, in the order of `FAULTS`: the given one, and at random one of each other part. */
export function withOverlaps(name: string, random: Random): string[] {
  const names = Object.keys(FAULTS);
  const parts = new Set(Object.values(FAULTS).map(({ part }) => part));
  const chosen = [...parts].flatMap((part) => {
    if (part === FAULTS[name]?.part) return name;
    return random.chance(0.3) ? random.pick(names.filter((other) => FAULTS[other]?.part === part)) : [];
  });
  return names.filter((each) => chosen.includes(each));
}

/** Replaces a credentials file with one that has the follower's present key. */
export function writeCredentials(bucket: S3Server, file: string): void {
  const { AWS_ACCESS_KEY_ID: id, AWS_SECRET_ACCESS_KEY: secret } = bucket.env('follower');
  writeFileSync(`${file}.new`, `[default]\naws_access_key_id = ${id}\naws_secret_access_key = ${secret}\n`);
  renameSync(`${file}.new`, file);
}

async function killNodes(nodes: readonly ServeProcess[]): Promise<Repair> {
  await Promise.all(nodes.map((node) => node.kill()));
  return () => Promise.all(nodes.map((node) => node.start().ready()));
}

async function stall(target: ServeProcess | FollowerProcess): Promise<Repair> {
  target.signal('SIGSTOP');
  return () => target.signal('SIGCONT');
}
