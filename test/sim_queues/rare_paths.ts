/** Labels of rare code paths and faults, as passed to `World.sometimes`. A large campaign must reach every one. */
const RARE_PATHS: readonly string[] = [];

/** Returns the rare paths that a campaign did not reach. */
export function neverReached(reached: ReadonlyMap<string, number>): string[] {
  return RARE_PATHS.filter((name) => (reached.get(name) ?? 0) === 0);
}
