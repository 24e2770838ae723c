import { testSeed } from './drill_setup.js';
import { CI_SEEDS } from './seeds.js';

for (const seed of CI_SEEDS) testSeed(seed);
