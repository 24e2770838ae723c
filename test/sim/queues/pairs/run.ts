/** `run.js SEED` traces one seed. `run.js FIRST LAST` runs many, counts the pairs, and suggests `QUICK_SEEDS`. */
import { PAIRS } from './coverage.js';
import { simulate } from './simulation.js';

const [first = 1, last = first] = process.argv.slice(2).map(Number);
const runs: { seed: number; met: Map<string, number> }[] = [];
for (let seed = first; seed <= last; seed += 1) {
  const { violations, met } = await simulate(seed, first === last ? console.log : undefined);
  for (const [rule, detail] of violations) console.log(`seed ${seed} violates "${rule}": ${detail}`);
  if (violations.size > 0) process.exitCode = 1;
  runs.push({ seed, met });
}
if (first < last) {
  for (const pair of PAIRS) console.log(`${pair}: ${runs.reduce((sum, { met }) => sum + (met.get(pair) ?? 0), 0)}`);
  const chosen: number[] = [];
  for (let missing = PAIRS.filter((pair) => runs.some(({ met }) => met.has(pair))); missing.length > 0; ) {
    const choices = runs.map(({ seed, met }) => ({ seed, left: missing.filter((pair) => !met.has(pair)) }));
    const best = choices.reduce((one, other) => (other.left.length < one.left.length ? other : one));
    chosen.push(best.seed);
    missing = best.left;
  }
  console.log(`these seeds reach the same pairs: ${chosen.join(', ')}`);
}
