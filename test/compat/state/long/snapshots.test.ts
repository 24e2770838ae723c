/** The Paxos logs of release 1.0.0 and later. CI replays only those with the features of level 9. */
import { since } from '../../names/releases.js';
import { testReplays } from '../snapshots_setup.js';

testReplays(since('1.0.0'));
