/** Parses whole numbers that may be quoted or have a unit of time or size. */

/** The units that a configuration key accepts, and the unit that applies to a number without one. */
export interface Units {
  /** Name of the unit of a bare number. */
  readonly base: string;
  /** Size of each unit, by its lower-case name. */
  readonly factors: ReadonlyMap<string, bigint>;
  /** Lists the units in error messages. */
  readonly hint: string;
}

const TIME_FACTORS = factorsOf([
  ['us µs μs usec microsecond microseconds', 1n],
  ['ms msec millisecond milliseconds', 1_000n],
  ['s sec secs second seconds', 1_000_000n],
  ['m min mins minute minutes', 60_000_000n],
  ['h hr hour hours', 3_600_000_000n],
  ['d day days', 86_400_000_000n],
]);
const SIZE_FACTORS = factorsOf([
  ['b byte bytes', 1n],
  ['k kb ki kib', 1n << 10n],
  ['m mb mi mib', 1n << 20n],
  ['g gb gi gib', 1n << 30n],
]);
const QUANTITY = /^([+-]?\d{1,20})(?:\.(\d{1,20}))?(?:e\+?(\d{1,2}))?\s*([\p{L}%]*)$/u;
/** A duration with several units, such as "1h30m", and one of its parts. */
const COMPOUND = /^(?:\d{1,20}\s*\p{L}+\s*){2,}$/u;
const PART = /(\d+)\s*(\p{L}+)/gu;

/** Units of a percentage. */
export const PERCENT_UNITS: Units = { base: '%', factors: factorsOf([['%', 1n]]), hint: '%' };

/** Units of a duration whose bare numbers are in `base`. */
export function timeUnits(base: 'us' | 'ms' | 's'): Units {
  return { base, factors: TIME_FACTORS, hint: 'us, ms, s, min, h, d' };
}

/** Units of a size whose bare numbers are in `base`. KB, MB and GB are powers of 1024. */
export function sizeUnits(base: 'bytes' | 'MiB'): Units {
  return { base, factors: SIZE_FACTORS, hint: 'B, KB, MB, GB' };
}

/** Converts a value to a whole number of base units. Returns null if it has an unknown unit or would need rounding. */
export function wholeNumberOf(value: unknown, units?: Units): bigint | null {
  if (typeof value === 'number') return Number.isInteger(value) ? BigInt(value) : null;
  if (typeof value !== 'string') return null;
  const written = value.trim().toLowerCase();
  if (/^0x[\da-f]{1,16}$/.test(written)) return BigInt(written);
  if (units?.factors === TIME_FACTORS && COMPOUND.test(written)) return compoundDurationOf(written, units.base);
  const [, whole, fraction = '', exponent = '0', unit = ''] = QUANTITY.exec(written) ?? [];
  // Reject three digits after the point: "1.000" means 1 in some countries and 1000 in others.
  if (whole === undefined || (fraction.length === 3 && Number(whole) !== 0)) return null;
  const factor = unit === '' ? 1n : units?.factors.get(unit);
  const base_factor = unit === '' ? 1n : units?.factors.get(units.base.toLowerCase());
  if (factor === undefined || base_factor === undefined) return null;
  const numerator = BigInt(`${whole}${fraction}`) * 10n ** BigInt(exponent) * factor;
  const denominator = 10n ** BigInt(fraction.length) * base_factor;
  return numerator % denominator === 0n ? numerator / denominator : null;
}

function compoundDurationOf(written: string, base: string): bigint | null {
  let total = 0n;
  let previous: bigint | undefined;
  for (const [, amount = '', unit = ''] of written.matchAll(PART)) {
    const factor = TIME_FACTORS.get(unit);
    // Units that do not descend, as in "1m30m", are a typing error.
    if (factor === undefined || (previous !== undefined && factor >= previous)) return null;
    total += BigInt(amount) * factor;
    previous = factor;
  }
  const base_factor = TIME_FACTORS.get(base) ?? 1n;
  return total % base_factor === 0n ? total / base_factor : null;
}

function factorsOf(rows: readonly (readonly [names: string, factor: bigint])[]): ReadonlyMap<string, bigint> {
  return new Map(rows.flatMap(([names, factor]) => names.split(' ').map((name) => [name, factor] as const)));
}
