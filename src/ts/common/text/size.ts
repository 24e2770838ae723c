/** Reads a number of bytes as people write it. */

const UNIT_BYTES: Readonly<Record<string, number>> = {
  ...{ '': 1, b: 1, kb: 1e3, mb: 1e6, gb: 1e9, tb: 1e12 },
  ...{ kib: 2 ** 10, mib: 2 ** 20, gib: 2 ** 30, tib: 2 ** 40 },
  // As in Kubernetes. Docker's "2g" is 7% more, so a budget that is copied from there stays within its limit.
  ...{ k: 1e3, m: 1e6, g: 1e9, t: 1e12, ki: 2 ** 10, mi: 2 ** 20, gi: 2 ** 30, ti: 2 ** 40 },
};

/** Parses `4096`, `64KiB`, `10GB`, `2Gi` or `2G` into bytes. Returns null for any other text. */
export function parseSize(text: string): number | null {
  const [, number, unit = ''] = /^(\d+(?:\.\d+)?) ?([a-z]*)$/.exec(text.toLowerCase()) ?? [];
  const bytes = Math.round(Number(number) * Number(UNIT_BYTES[unit]));
  return Number.isSafeInteger(bytes) ? bytes : null;
}
