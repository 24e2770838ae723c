import { testRarePaths, testSeeds } from './searches.js';

testSeeds('core', 500);
testRarePaths('core', 500);
