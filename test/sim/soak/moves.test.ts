import { testRarePaths, testSeeds } from './searches.js';

testSeeds('moves', 300);
testRarePaths('moves', 300);
