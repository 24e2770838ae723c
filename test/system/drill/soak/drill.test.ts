import { testSeed } from '../drill_setup.js';
import { CI_SEEDS, LAST_SOAK_SEED } from '../seeds.js';

for (let seed = 1; seed <= LAST_SOAK_SEED; seed += 1) if (!CI_SEEDS.includes(seed)) testSeed(seed);
