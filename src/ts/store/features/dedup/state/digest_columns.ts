/** How the tables of this folder store the digest of a `dedup_id`. */
import { readU32 } from '../../../../common/encoding/little_endian.js';

/** The digest, in four parts of 32 bits. */
export const DIGEST = { digest_0: 'offset', digest_1: 'length', digest_2: 'checksum', digest_3: 'attempts' } as const;

/** The values of the columns `DIGEST`. */
export type DigestParts = Record<keyof typeof DIGEST, number>;

/** Splits a digest into its columns. */
export function partsOf(digest: Uint8Array): DigestParts {
  return {
    digest_0: readU32(digest, 0),
    digest_1: readU32(digest, 4),
    digest_2: readU32(digest, 8) | 0,
    digest_3: readU32(digest, 12),
  };
}

/** A safe integer from 51 bits of a digest, and from a `DedupMode`. */
export function indexKey({ digest_0, digest_1 }: Pick<DigestParts, 'digest_0' | 'digest_1'>, mode: number): number {
  return ((digest_1 >>> 13) * 2 ** 32 + digest_0) * 2 + mode;
}

/** Whether a row that an index has found has the whole digest, and not only its `indexKey`. */
export function hasDigest(row: DigestParts | undefined, parts: DigestParts): boolean {
  return row?.digest_1 === parts.digest_1 && row.digest_2 === parts.digest_2 && row.digest_3 === parts.digest_3;
}
