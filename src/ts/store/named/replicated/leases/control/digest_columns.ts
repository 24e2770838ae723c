/** How the tables of this folder store the digest of a `dedup_id`. */

/** The digest, in four parts of 32 bits. */
export const DIGEST = { digest_0: 'offset', digest_1: 'length', digest_2: 'checksum', digest_3: 'attempts' } as const;

/** The values of the columns `DIGEST`. */
export type DigestParts = Record<keyof typeof DIGEST, number>;

/** Splits a digest into its columns. */
export function partsOf({ buffer, byteOffset, length }: Uint8Array): DigestParts {
  const view = new DataView(buffer, byteOffset, length);
  return {
    digest_0: view.getUint32(0, true),
    digest_1: view.getUint32(4, true),
    digest_2: view.getInt32(8, true),
    digest_3: view.getUint32(12, true),
  };
}

/** A safe integer from 51 bits of a digest, and from a `DedupMode`. */
export function indexKey({ digest_0, digest_1 }: DigestParts, mode: number): number {
  return ((digest_1 >>> 13) * 2 ** 32 + digest_0) * 2 + mode;
}

/** Whether a row that an index has found has the whole digest, and not only its `indexKey`. */
export function hasDigest(row: DigestParts | undefined, parts: DigestParts): boolean {
  return row?.digest_1 === parts.digest_1 && row.digest_2 === parts.digest_2 && row.digest_3 === parts.digest_3;
}
