import { testRarePaths, testSeeds } from './searches.js';

testSeeds('filters', 300);
testRarePaths('filters', 300);
