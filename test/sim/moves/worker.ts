/** A worker process of a campaign. */
import { serveJobs } from '../replica/jobs.js';
import { MOVES_SCENARIO } from './scenario.js';

serveJobs(MOVES_SCENARIO);
