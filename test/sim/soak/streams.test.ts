import { testRarePaths, testSeeds } from './searches.js';

testSeeds('streams', 1_000);
testRarePaths('streams', 300);
