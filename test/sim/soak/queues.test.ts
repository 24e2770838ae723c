import { testRarePaths, testSeeds } from './searches.js';

testSeeds('queues', 2_000);
testRarePaths('queues', 500);
