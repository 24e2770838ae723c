/** The seeds that CI runs. Together they have every story and every action, which plan.test.ts checks. */
export const CI_SEEDS: readonly number[] = [22, 144, 190];

/** The soak runs the other seeds from 1 to this one. */
export const LAST_SOAK_SEED = 200;
