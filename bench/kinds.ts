/**
 * `npm run bench -- kinds`: the costs of filters and of following jobs, and the precision of a rate limit.
 * docs/internals/benchmarks.md describes the method.
 */
import { measureParts, runSubject } from './common/report.js';
import { measureFilters } from './kinds/filters.js';
import { measureFollowers } from './kinds/followers.js';
import { measureRateLimits } from './kinds/rate_limits.js';
import { measureSkipped } from './kinds/skipped.js';

const PARTS = {
  filters: measureFilters,
  skipped: measureSkipped,
  followers: measureFollowers,
  rate: measureRateLimits,
};

await runSubject(
  {
    subject: 'kinds',
    about: 'Measures groups with filters, a --backlog of skipped messages, followers and rate limits on three nodes.',
    options: {
      engine: 'native',
      only: Object.keys(PARTS).join(),
      messages: '50000',
      backlog: '8000000',
      concurrency: '1000',
      seconds: '10',
      rounds: '7',
    },
    parts: Object.keys(PARTS),
  },
  (options) => measureParts(options, PARTS),
);
