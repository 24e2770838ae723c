/** A worker process of a campaign. consumers.ts has the simulated workers of the queues. */
import { serveJobs } from '../replica/jobs.js';
import { QUEUES_SCENARIO } from './scenario.js';

serveJobs(QUEUES_SCENARIO);
