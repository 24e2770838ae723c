/** A worker process of a campaign. */
import { serveJobs } from '../sim/jobs.js';
import { MOVES_SCENARIO } from './scenario.js';

serveJobs(MOVES_SCENARIO);
