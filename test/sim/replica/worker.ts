/** A worker process of a campaign. */
import { serveJobs } from './jobs.js';

serveJobs({});
