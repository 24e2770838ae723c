import { testRarePaths, testSeeds } from './searches.js';

testSeeds('replica', 1_000);
testRarePaths('replica', 1_000);
testSeeds('batched', 100);
