/** Returns the `count` smallest values in ascending order. It is much faster than sorting all of a long list. */
export function smallest<Value extends string | number>(values: Iterable<Value>, count: number): Value[] {
  const kept: Value[] = [];
  let bound: Value | undefined;
  const trim = (): void => {
    kept.sort((a, b) => (a < b ? -1 : Number(a > b))).splice(count);
    bound = kept.at(-1);
  };
  for (const value of values) {
    if ((bound === undefined || value < bound) && kept.push(value) > 2 * count) trim();
  }
  trim();
  return kept;
}
